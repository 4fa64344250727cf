# The speakers for clusters that used MetalLB 0.12's metallb-frr.yaml. Apply it after metallb-native.yaml or metallb.yaml, and apply those
# with -l 'component!=speaker', so that the DaemonSet changes only once.
# FerroLB needs no FRR. With METALLB_BGP_TYPE=frr routes have the attributes that FRR sends (ORIGIN IGP, LOCAL_PREF 100 by default),
# and frr-metrics serves the BGP and BFD metrics on port 7473, as FRR's exporter did.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  labels:
    app: metallb
    component: speaker
  name: speaker
  namespace: metallb-system
spec:
  selector:
    matchLabels:
      app: metallb
      component: speaker
  template:
    metadata:
      annotations:
        prometheus.io/port: '7472'
        prometheus.io/scrape: 'true'
      labels:
        app: metallb
        component: speaker
    spec:
      containers:
      - args:
        - --port=7472
        - --config=config
        - --log-level=info
        env:
        - name: METALLB_BGP_TYPE
          value: frr
        - name: METALLB_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: METALLB_HOST
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        - name: METALLB_ML_BIND_ADDR
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: METALLB_ML_LABELS
          value: "app=metallb,component=speaker"
        - name: METALLB_ML_SECRET_KEY
          valueFrom:
            secretKeyRef:
              name: memberlist
              key: secretkey
        image: ghcr.io/ferrolb/speaker:v0.1.0
        name: speaker
        resources:
          requests:
            cpu: 20m
            memory: 32Mi
        ports:
        - containerPort: 7472
          name: monitoring
        - containerPort: 7946
          name: memberlist-tcp
        - containerPort: 7946
          name: memberlist-udp
          protocol: UDP
        livenessProbe:
          httpGet:
            path: /healthz
            port: monitoring
          initialDelaySeconds: 10
          periodSeconds: 10
          timeoutSeconds: 1
          successThreshold: 1
          failureThreshold: 3
        readinessProbe:
          httpGet:
            path: /readyz
            port: monitoring
          initialDelaySeconds: 10
          periodSeconds: 10
          timeoutSeconds: 1
          successThreshold: 1
          failureThreshold: 3
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            add:
            - NET_RAW
            # Optional: keeps connections open when an IP moves.
            - NET_ADMIN
            drop:
            - ALL
          readOnlyRootFilesystem: true
      - command: ["/frr-metrics"]
        args:
        - --metrics-port=7473
        env:
        - name: METALLB_HOST
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        image: ghcr.io/ferrolb/speaker:v0.1.0
        name: frr-metrics
        ports:
        - containerPort: 7473
          name: frr-metrics
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        volumeMounts:
        # In place of the token of the service account.
        - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          name: no-token
          readOnly: true
      hostNetwork: true
      nodeSelector:
        kubernetes.io/os: linux
      # A node that runs out of memory evicts other pods first.
      priorityClassName: system-node-critical
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: speaker
      terminationGracePeriodSeconds: 2
      tolerations:
      - effect: NoSchedule
        key: node-role.kubernetes.io/master
        operator: Exists
      - effect: NoSchedule
        key: node-role.kubernetes.io/control-plane
        operator: Exists
      volumes:
      - emptyDir: {}
        name: no-token
