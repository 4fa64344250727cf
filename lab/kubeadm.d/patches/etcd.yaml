# etcd 3.4.23 has neither /livez nor /readyz.
spec:
  containers:
    - name: etcd
      livenessProbe: null
      readinessProbe: null
      startupProbe: {httpGet: {path: /health}}
