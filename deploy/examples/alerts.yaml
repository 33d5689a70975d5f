# Sends alerts for the shop namespace to a Slack channel. See docs/guides/alerts.md. The webhook URL is a credential, so
# it is stored in a Secret instead of this manifest.
#
#   minictl create secret generic alarm-shop -n kube-system --from-file=url=slack.url
#   minictl apply -f /usr/share/minipod/examples/alerts.yaml
#   minictl alerts test shop
apiVersion: minipod.dev/v1
kind: AlarmTarget
metadata:
  name: shop
spec:
  format: Slack
  secretName: alarm-shop
  clusterName: production
  namespaces: [shop]
