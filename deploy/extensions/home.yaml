# Two apps in different namespaces share a wildcard certificate. Their `tls` sections have no Secret and only enable the
# HTTPS redirect. For a public CA, see docs/guides/home.md. These commands use the cluster's own CA:
#
#   minictl gateway set 'default-certificate=*.home.example.org' private-domains=home.example.org
#   minictl apply -f /usr/share/minipod/extensions/home.yaml
#   minictl describe ingress photos -n photos
apiVersion: v1
kind: Namespace
metadata: {name: photos}
---
apiVersion: v1
kind: Pod
metadata: {name: photos, namespace: photos, labels: {app: photos}}
spec:
  containers:
    - name: web
      image: minipod.local/busybox:latest
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c", "trap exit TERM; echo my photos >/tmp/index.html; httpd -f -p 8080 -h /tmp & wait"]
---
apiVersion: v1
kind: Service
metadata: {name: photos, namespace: photos}
spec:
  selector: {app: photos}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: photos, namespace: photos}
spec:
  tls: [{hosts: [photos.home.example.org]}]
  rules:
    - host: photos.home.example.org
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: photos, port: {number: 80}}}}]
---
apiVersion: v1
kind: Namespace
metadata: {name: notes}
---
apiVersion: v1
kind: Pod
metadata: {name: notes, namespace: notes, labels: {app: notes}}
spec:
  containers:
    - name: web
      image: minipod.local/busybox:latest
      imagePullPolicy: IfNotPresent
      command: ["sh", "-c", "trap exit TERM; echo my notes >/tmp/index.html; httpd -f -p 8080 -h /tmp & wait"]
---
apiVersion: v1
kind: Service
metadata: {name: notes, namespace: notes}
spec:
  selector: {app: notes}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: notes, namespace: notes}
spec:
  tls: [{hosts: [notes.home.example.org]}]
  rules:
    - host: notes.home.example.org
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: notes, port: {number: 80}}}}]
