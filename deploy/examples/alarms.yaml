# A target that tells a team's channel of Slack about the problems of the namespace shop: docs/guides/alarms.md.
# The URL is a password, so it is in no manifest.
#
#   minictl create secret generic alarm-shop -n kube-system --from-file=url=slack.url
#   minictl apply -f deploy/examples/alarms.yaml
#   minictl alarms test shop
apiVersion: minipod.dev/v1
kind: AlarmTarget
metadata:
  name: shop
spec:
  format: Slack
  secretName: alarm-shop
  clusterName: production
  namespaces: [shop]
