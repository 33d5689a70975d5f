# A proxy and Tomcat share a pod. A new WAR file replaces only Tomcat's container: the pod keeps its address, and the
# proxy its process. A broken WAR is rolled back in the same way. See docs/guides/rollouts.md.
#
# A ConfigMap holds at most 1 MiB. Build a larger WAR into Tomcat's image, and change the image instead. An init
# container would not do, because changing it replaces the pod.
#
# Run this from a checkout, where `cargo xtask images` builds the images:
#
#   minictl image load target/images/nginx.oci.tar
#   minictl image load target/images/tomcat.oci.tar
#   echo version 1 >index.html; zip -q app.war index.html
#   minictl create configmap portal-war --from-file=app.war
#   minictl apply -f deploy/examples/tomcat-in-place.yaml
#   minictl rollout status deployment/portal
#
#   echo version 2 >index.html; zip -q app.war index.html
#   minictl create configmap portal-war --from-file=app.war --dry-run=client -o yaml | minictl replace -f -
#   minictl rollout status deployment/portal    # Tomcat has restarted once, and serves version 2
#
#   truncate --size=100 app.war
#   minictl create configmap portal-war --from-file=app.war --dry-run=client -o yaml | minictl replace -f -
#   minictl rollout status deployment/portal    # fails, and version 2 returns
apiVersion: v1
kind: ConfigMap
metadata:
  name: portal
data:
  nginx.conf: |
    events {}
    http {
      access_log off;
      server {
        listen 80;
        location / { proxy_pass http://127.0.0.1:8080; }
      }
    }
  # Tomcat exits if it cannot read an application that this file names, so such a rollout fails at once.
  server.xml: |
    <Server port="-1">
      <Service name="Catalina">
        <Connector address="127.0.0.1" port="8080" maxThreads="8" minSpareThreads="2"/>
        <Engine name="Catalina" defaultHost="localhost">
          <Host name="localhost" unpackWARs="false" autoDeploy="false" deployOnStartup="false">
            <Context path="" docBase="/war/app.war"/>
          </Host>
        </Engine>
      </Service>
    </Server>
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: portal
  annotations:
    minipod.dev/release: Guarded
    minipod.dev/release-in-place: "true"
spec:
  selector:
    matchLabels: {app: portal}
  template:
    metadata:
      labels: {app: portal}
    spec:
      containers:
        - name: proxy
          image: minipod.local/nginx
          imagePullPolicy: IfNotPresent
          volumeMounts:
            - {name: config, mountPath: /etc/nginx/nginx.conf, subPath: nginx.conf}
        - name: tomcat
          image: minipod.local/tomcat
          imagePullPolicy: IfNotPresent
          # The request passes through the proxy.
          readinessProbe:
            httpGet: {port: 80}
            periodSeconds: 1
            timeoutSeconds: 3
          volumeMounts:
            - {name: config, mountPath: /etc/tomcat10/server.xml, subPath: server.xml}
            - {name: war, mountPath: /war}
      volumes:
        - name: config
          configMap: {name: portal}
        - name: war
          configMap: {name: portal-war}
---
apiVersion: v1
kind: Service
metadata:
  name: portal
spec:
  type: NodePort
  selector: {app: portal}
  ports:
    - {port: 80, nodePort: 30080}
