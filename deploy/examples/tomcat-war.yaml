# The application and its server are separate images, so each can be updated independently. An init container copies the
# WAR file from its image into a shared volume, from which Tomcat serves it.
#
# In a checkout, build the images with `cargo xtask images`. Push them to your mirror for minipod.local
# (minipod-nodeagent --registry-mirror=minipod.local=HOST:PORT), or load them:
#
#   minictl image load target/images/tomcat.oci.tar
#   minictl image load target/images/sample.oci.tar
#   minictl apply -f deploy/examples/tomcat-war.yaml
#   minictl port-forward tomcat-war 8080:8080    # then open http://127.0.0.1:8080/sample/
apiVersion: v1
kind: Pod
metadata:
  name: tomcat-war
  labels:
    app: tomcat-war
spec:
  terminationGracePeriodSeconds: 10
  volumes:
    - name: webapps
      emptyDir: {}
  initContainers:
    - name: war
      image: minipod.local/sample
      imagePullPolicy: IfNotPresent
      command: ["cp", "/sample.war", "/webapps/"]
      volumeMounts:
        - name: webapps
          mountPath: /webapps
      resources:
        requests: {cpu: 10m, memory: 8Mi}
        limits: {memory: 32Mi}
  containers:
    # The command and user come from the image.
    - name: tomcat
      image: minipod.local/tomcat
      imagePullPolicy: IfNotPresent
      ports:
        - name: http
          containerPort: 8080
      volumeMounts:
        - name: webapps
          mountPath: /var/lib/tomcat10/webapps
          readOnly: true
      readinessProbe:
        httpGet: {port: http, path: /sample/}
        periodSeconds: 1
      resources:
        requests: {cpu: 100m, memory: 192Mi}
        limits: {memory: 384Mi}
