# For the Prometheus Operator. To install the alert rules as well:
#
#   (printf '%s\n' 'apiVersion: monitoring.coreos.com/v1' 'kind: PrometheusRule' \
#      'metadata: {name: anchor}' 'spec:'; sed 's/^/  /' examples/alerts.yml) | kubectl apply -f -
#
# Generated from examples/helm by `python3 -m tests.kubernetes --render examples/kubernetes`.
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: anchor
  labels:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
spec:
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels:
      app.kubernetes.io/name: anchor
      app.kubernetes.io/instance: anchor
      app.kubernetes.io/component: member
  endpoints:
    - port: http
      interval: 5s
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
