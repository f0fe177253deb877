apiVersion: v1
kind: Namespace
metadata:
  name: t4-system
  labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/warn: restricted}
