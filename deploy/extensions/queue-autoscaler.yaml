# Gives the Deployment web one replica for every 30 messages in a queue. The metric comes from the adapter that serves
# external.metrics.k8s.io, such as prometheus-adapter. KEDA writes such an autoscaler for each ScaledObject.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: web
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 10
  metrics:
  - type: External
    external:
      metric:
        name: queue_messages
        selector: {matchLabels: {queue: orders}}
      target: {type: AverageValue, averageValue: "30"}
