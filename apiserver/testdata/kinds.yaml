# A valid object of each kind that clients can write, for tests/access/transports.rs. The name is `a` unless the entry has
# one. `change` is a merge patch that is valid, and `status` one for the subresource.
PodTemplate:
  object:
    template: &template
      metadata: {labels: {app: a}}
      spec: &pod
        containers: &containers [{name: c, image: a, resources: {requests: {cpu: '0.5'}}}]
  change: {template: {spec: {hostname: b}}}
Pod: {object: {spec: *pod}, change: {spec: {activeDeadlineSeconds: 9}}, status: {message: b}}
Node: {object: {spec: {}}, change: {spec: {unschedulable: true}}, status: {addresses: [{type: Hostname, address: b}]}}
Namespace: {object: {}}
Event: {object: {involvedObject: {kind: Pod, name: a, namespace: default}}, change: {message: b}}
ConfigMap: {object: {data: {a: b}}, change: {data: {a: null, c: d}}}
Secret: {object: {stringData: {a: b}}, change: {stringData: {c: d}}}
PriorityClass: {object: {value: 1}, change: {description: b}}
PodDisruptionBudget: {object: {spec: {minAvailable: 1, selector: {matchLabels: {a: b}}}}, change: {spec: {minAvailable: 2}}}
PersistentVolumeClaim:
  object: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
  change: {spec: {resources: {requests: {storage: 2Gi}}}}
ServiceAccount: {object: {}, change: {automountServiceAccountToken: false}}
Role: &role {object: {rules: [{apiGroups: [''], resources: [pods], verbs: [get]}]}, change: {rules: []}}
ClusterRole: *role
RoleBinding: &binding {object: {roleRef: {kind: ClusterRole, name: view}}, change: {subjects: [{kind: User, name: b}]}}
ClusterRoleBinding: *binding
Lease: {object: {spec: {renewTime: '2030-01-01T00:00:00.123000Z'}}, change: {spec: {holderIdentity: b}}}
CustomResourceDefinition:
  name: things.example.com
  object:
    spec:
      group: example.com
      scope: Cluster
      names: {plural: things, kind: Thing}
      versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
  change: {spec: {names: {shortNames: [b]}}}
MutatingWebhookConfiguration: &webhooks
  object: {}
  change:
    webhooks: [{name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {service: {namespace: a, name: a}}}]
ValidatingWebhookConfiguration: *webhooks
Service:
  object: {spec: {type: LoadBalancer, loadBalancerClass: example.com/a, clusterIP: 10.43.0.77, ports: [{port: 80, nodePort: 30077}]}}
  change: {spec: {selector: {a: b}}}
  status: &balancer {loadBalancer: {ingress: [{hostname: example.com}]}}
DaemonSet: &workload
  object: {spec: {selector: {matchLabels: {app: a}}, template: *template}}
  change: {spec: {minReadySeconds: 1}}
  status: {observedGeneration: 1}
Deployment: *workload
ReplicaSet: *workload
StatefulSet: *workload
ControllerRevision: {object: {revision: 1, data: {a: b}}, change: {revision: 2}}
ReplicationController: {object: {spec: {template: *template}}, change: {spec: {replicas: 2}}, status: {replicas: 1}}
HorizontalPodAutoscaler:
  object: {spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}}}
  change: {spec: {maxReplicas: 3}}
  status: {desiredReplicas: 1}
Job:
  object: &job {spec: {template: {spec: {restartPolicy: Never, containers: *containers}}}}
  change: {spec: {suspend: true}}
  status: {active: 1}
CronJob: {object: {spec: {schedule: '@daily', jobTemplate: *job}}, change: {spec: {suspend: true}}}
Endpoints: {object: {}, change: {subsets: [{addresses: [{ip: 192.0.2.1}], ports: [{port: 80}]}]}}
EndpointSlice: {object: {addressType: IPv4, endpoints: [{addresses: [192.0.2.1]}]}, change: {ports: [{port: 80}]}}
Ingress:
  object: {spec: {ingressClassName: a, rules: [{host: example.com}]}}
  change: {spec: {ingressClassName: b}}
  status: *balancer
IngressClass: {object: {spec: {controller: example.com/a}}}
IPAddress: {name: 192.0.2.1, object: {spec: {parentRef: {resource: services, name: a}}}}
NetworkPolicy: {object: {spec: {podSelector: {}}}, change: {spec: {ingress: [{ports: [{port: 80}]}]}}}
ServiceCIDR: {object: {spec: {cidrs: [192.0.2.0/24]}}}
LimitRange: {object: {spec: {limits: [{type: Pod, max: {cpu: 9}}]}}, change: {spec: {limits: [{type: Pod, max: {cpu: 8}}]}}}
ResourceQuota: {object: {spec: {hard: {pods: 9}}}, change: {spec: {hard: {pods: 8}}}, status: {used: {pods: 1}}}
PersistentVolume:
  object: {spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /a}}}
  change: {spec: {storageClassName: b}}
  status: {phase: Available}
CSIDriver: {object: {spec: {}}, change: {spec: {requiresRepublish: true}}}
CSINode: {object: {spec: {drivers: [{name: a, nodeID: a}]}}}
CSIStorageCapacity: {object: {storageClassName: a}, change: {capacity: 1024Mi}}
StorageClass: {object: {provisioner: example.com/a}, change: {allowVolumeExpansion: true}}
VolumeAttachment: {object: {spec: {attacher: a, nodeName: a, source: {persistentVolumeName: a}}}, status: {attached: true}}
RuntimeClass: {object: {handler: a}}
APIService:
  name: v1.example.org
  object: {spec: {group: example.org, version: v1, groupPriorityMinimum: 1, versionPriority: 1}}
  change: {spec: {versionPriority: 2}}
CertificateSigningRequest:
  object:
    spec:
      signerName: example.com/a
      usages: [client auth]
      request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTE1EOENBUUF3RERFS01BZ0dBMVVFQXd3QllUQXFNQVVHQXl0bGNBTWhBTkZaUkQrWjNwdXpWQ3dBRUZ1UwpWSko4RDZxaG5OeDRhRkkzNTQyVk85Q0NvQUF3QlFZREsyVndBMEVBWnJDZkZDbis5QS9Id3JYcFFtK2cwanRNClpKdjNOeXZ1ekt2NG9WQlorS2pXd0l6ZW9VSFJSdHpTL1lhSG16eHB2Q2QvbC9yakg1eW9KTElkVVp3akFBPT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
  status: {conditions: [{type: Seen, status: 'True'}]}
FlowSchema: {object: {spec: {priorityLevelConfiguration: {name: a}}}, change: {spec: {matchingPrecedence: 7}}}
PriorityLevelConfiguration: {object: {spec: {type: Exempt}}}
ValidatingAdmissionPolicy:
  object:
    spec:
      matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [a], apiVersions: [v1], resources: [a]}]}
      validations: [{expression: 'true'}]
  change: {spec: {failurePolicy: Ignore}}
  status: {observedGeneration: 1}
ValidatingAdmissionPolicyBinding: {object: {spec: {policyName: b, validationActions: [Deny]}}, change: {spec: {policyName: c}}}
MutatingAdmissionPolicy:
  object:
    spec:
      matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [a], apiVersions: [v1], resources: [a]}]}
      mutations: [{patchType: JSONPatch, jsonPatch: {expression: '[]'}}]
      reinvocationPolicy: Never
  change: {spec: {failurePolicy: Ignore}}
MutatingAdmissionPolicyBinding: {object: {spec: {policyName: b}}, change: {spec: {policyName: c}}}
VolumeAttributesClass: {object: {driverName: example.com, parameters: {a: b}}}
DeviceClass: {object: {spec: {}}, change: {spec: {selectors: [{cel: {expression: 'true'}}]}}}
ResourceClaim: {object: &devices {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: a}}]}}}}
ResourceClaimTemplate: {object: {spec: *devices}}
ResourceSlice:
  object: {spec: {driver: example.com, nodeName: a, pool: {name: a, generation: 1, resourceSliceCount: 1}}}
  change: {spec: {devices: [{name: a}]}}
Sidecar: &sidecar
  object: {spec: {selector: {matchLabels: {app: a}}, container: {name: helper, image: a}}}
  change: {spec: {container: {image: b}}}
ClusterSidecar: *sidecar
VolumeMove: {object: {spec: {claim: a}}}
VolumeRestore: {object: {spec: {destination: a, backup: b, claims: [{name: a}]}}}
BackupDestination: {object: {spec: {directory: {node: a, path: /a}}}, change: {spec: {directory: {path: /b}}}}
BackupPlan: &plan {object: {spec: {destination: a, schedule: 0 0 29 2 *}}, change: {spec: {keep: 3}}}
ClusterBackupPlan: *plan
ClusterImage: {name: a-ca978112ca, object: {spec: {image: a}}}
AlarmTarget: {object: {spec: {format: Ntfy, secretName: a}}, change: {spec: {withLogs: true}}}
