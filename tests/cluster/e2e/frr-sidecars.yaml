# The DaemonSet of 0.12's FRR mode, as existing installations have it: FRR, its reloader and its exporter beside the
# speaker, fed through shared folders by init containers.
apiVersion: v1
kind: ConfigMap
metadata:
  namespace: metallb-system
  name: frr-startup
data:
  daemons: |
    bgpd=yes
    bfdd=yes
    vtysh_enable=yes
    zebra_options="-A 127.0.0.1 -s 90000000"
    bgpd_options="-A 127.0.0.1 -p 0"
    bfdd_options="-A 127.0.0.1"
  vtysh.conf: |
    service integrated-vtysh-config
  frr.conf: |
    frr version 7.5.1
    frr defaults traditional
    hostname Router
    line vty
    log file /etc/frr/frr.log informational
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  namespace: metallb-system
  name: speaker
  labels: {app: metallb, component: speaker}
spec:
  selector:
    matchLabels: {app: metallb, component: speaker}
  template:
    metadata:
      labels: {app: metallb, component: speaker}
    spec:
      hostNetwork: true
      shareProcessNamespace: true
      serviceAccountName: speaker
      terminationGracePeriodSeconds: 2
      nodeSelector: {kubernetes.io/os: linux}
      volumes:
      - {name: frr-sockets, emptyDir: {}}
      - {name: frr-startup, configMap: {name: frr-startup}}
      - {name: frr-conf, emptyDir: {}}
      - {name: reloader, emptyDir: {}}
      - {name: metrics, emptyDir: {}}
      initContainers:
      - name: cp-frr-files
        image: quay.io/frrouting/frr:7.5.1
        securityContext: {runAsUser: 100, runAsGroup: 101}
        command: ["/bin/sh", "-c", "cp -rLf /tmp/frr/* /etc/frr/"]
        volumeMounts:
        - {name: frr-startup, mountPath: /tmp/frr}
        - {name: frr-conf, mountPath: /etc/frr}
      - name: cp-reloader
        image: quay.io/metallb/speaker:v0.12.1
        command: ["/bin/sh", "-c", "cp -f /frr-reloader.sh /etc/frr_reloader/"]
        volumeMounts:
        - {name: reloader, mountPath: /etc/frr_reloader}
      - name: cp-metrics
        image: quay.io/metallb/speaker:v0.12.1
        command: ["/bin/sh", "-c", "cp -f /frr-metrics /etc/frr_metrics/"]
        volumeMounts:
        - {name: metrics, mountPath: /etc/frr_metrics}
      containers:
      - name: frr
        image: quay.io/frrouting/frr:7.5.1
        securityContext:
          capabilities: {add: [NET_ADMIN, NET_RAW, SYS_ADMIN, NET_BIND_SERVICE]}
        env:
        - {name: TINI_SUBREAPER, value: "true"}
        command: ["/bin/sh", "-c"]
        args:
        - |
          /sbin/tini -- /usr/lib/frr/docker-start &
          until [ -f /etc/frr/frr.log ]; do sleep 1; done
          tail -f /etc/frr/frr.log
        volumeMounts:
        - {name: frr-sockets, mountPath: /var/run/frr}
        - {name: frr-conf, mountPath: /etc/frr}
      - name: reloader
        image: quay.io/frrouting/frr:7.5.1
        command: ["/etc/frr_reloader/frr-reloader.sh"]
        volumeMounts:
        - {name: frr-sockets, mountPath: /var/run/frr}
        - {name: frr-conf, mountPath: /etc/frr}
        - {name: reloader, mountPath: /etc/frr_reloader}
      - name: frr-metrics
        image: quay.io/frrouting/frr:7.5.1
        command: ["/etc/frr_metrics/frr-metrics"]
        args: ["--metrics-port=7473"]
        ports:
        - {containerPort: 7473, name: frrmetrics}
        volumeMounts:
        - {name: frr-sockets, mountPath: /var/run/frr}
        - {name: frr-conf, mountPath: /etc/frr}
        - {name: metrics, mountPath: /etc/frr_metrics}
      - name: speaker
        image: quay.io/metallb/speaker:v0.12.1
        args: ["--port=7472", "--config=config", "--log-level=info"]
        env:
        - {name: FRR_CONFIG_FILE, value: /etc/frr_reloader/frr.conf}
        - {name: FRR_RELOADER_PID_FILE, value: /etc/frr_reloader/reloader.pid}
        - {name: FRR_LOGGING_LEVEL, value: informational}
        - {name: METALLB_BGP_TYPE, value: frr}
        - {name: METALLB_NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: METALLB_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
        - {name: METALLB_ML_BIND_ADDR, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: METALLB_ML_LABELS, value: "app=metallb,component=speaker"}
        - {name: METALLB_ML_SECRET_KEY, valueFrom: {secretKeyRef: {name: memberlist, key: secretkey}}}
        ports:
        - {containerPort: 7472, name: monitoring}
        - {containerPort: 7946, name: memberlist-tcp}
        - {containerPort: 7946, name: memberlist-udp, protocol: UDP}
        livenessProbe: &probe
          httpGet: {path: /metrics, port: monitoring}
          initialDelaySeconds: 10
          periodSeconds: 10
        readinessProbe: *probe
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {add: [NET_RAW], drop: [ALL]}
          readOnlyRootFilesystem: true
        volumeMounts:
        - {name: reloader, mountPath: /etc/frr_reloader}
