# A CustomResourceDefinition and one custom resource. `minictl get backups` shows the CRD's printer columns.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backups.example.com
spec:
  group: example.com
  scope: Namespaced
  names: {plural: backups, kind: Backup, shortNames: [bk]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale: {specReplicasPath: .spec.copies, statusReplicasPath: .status.copies}
    additionalPrinterColumns:
    - {name: Claim, type: string, jsonPath: .spec.claim}
    - {name: Copies, type: integer, jsonPath: .spec.copies}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [claim]
            properties:
              claim:
                type: string
                description: The volume claim whose files are saved.
                x-kubernetes-validations:
                - {rule: self == oldSelf, message: does not change}
              copies: {type: integer, minimum: 1, default: 3}
          status:
            type: object
            properties:
              copies: {type: integer}
---
apiVersion: example.com/v1
kind: Backup
metadata:
  name: nightly
spec:
  claim: data
