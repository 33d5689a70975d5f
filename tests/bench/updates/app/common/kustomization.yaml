# Adapts filebox's manifests to the benchmark, for minipod and Kubernetes alike.
resources: [../../../../../deploy/examples/filebox/manifests.yaml]
secretGenerator:
  - {name: database, literals: [PGPASSWORD=bench]}
configMapGenerator:
  - {name: program, files: [PROGRAM=version.py]}
patches:
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: proxy}
      spec:
        replicas: 3
        template:
          spec:
            containers:
              - name: proxy
                command: [nginx, -e, stderr, -c, /proxy/nginx.conf, -g, env UNCHANGED_NEIGHBOUR;]
              - name: web
                command: [python3, -c, $(PROGRAM), web]
                args: [good]
                envFrom: [configMapRef: {name: program}]
              - name: monitor
                image: minipod.local/filebox-app:1
                command: [sh, -c, "trap exit TERM; sleep infinity & wait", UNCHANGED_NEIGHBOUR]
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata: {name: backend}
      spec:
        # Kubernetes would otherwise run two writers on the volume.
        strategy: {type: Recreate}
        template:
          spec:
            containers:
              - name: backend
                command: [python3, -c, $(PROGRAM), backend]
                args: [good]
                envFrom: [secretRef: {name: database}, configMapRef: {name: program}]
  - patch: |
      apiVersion: v1
      kind: Service
      metadata: {name: proxy}
      spec: {ports: [{port: 8080, nodePort: 30080}]}
  - patch: |
      apiVersion: v1
      kind: Service
      metadata: {name: backend}
      spec: {type: NodePort, ports: [{port: 50051, nodePort: 30051}]}
