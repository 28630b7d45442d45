# Three members without TLS, to which every client has full access. See anchor-secure.yaml.
# Generated from examples/helm by `python3 -m tests.kubernetes --render examples/kubernetes`.
---
# The settings that depend on the member count. They are kept out of the pod template so that scaling
# restarts no pod; a node that has joined no longer needs them. Jobs read the count here too.
apiVersion: v1
kind: ConfigMap
metadata:
  name: anchor-members
  labels:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
data:
  template-hash: "d090466b0350be3f"  # tells the chart's job whether pods will restart
  security: "plaintext"  # tells the job whether a change would turn TLS off
  peers: anchor-peers:7001
  bootstrap-expect: "3"
  replace-lost: "true"
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: anchor
  labels:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: anchor
      app.kubernetes.io/instance: anchor
      app.kubernetes.io/component: member
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: peers}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: anchor
              app.kubernetes.io/instance: anchor
              app.kubernetes.io/component: member
    - ports: [{port: http}]
---
# Draining hosts evicts one member at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: anchor
  labels:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: anchor
      app.kubernetes.io/instance: anchor
      app.kubernetes.io/component: member
---
# For clients. Any ready node serves any request.
apiVersion: v1
kind: Service
metadata:
  name: anchor
  labels:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
spec:
  selector:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
    app.kubernetes.io/component: member
  ports:  # without appProtocol, a service mesh would treat gRPC and TLS on this port as HTTP/1.1
    - {name: http, port: 8001, targetPort: http, appProtocol: tcp}
---
# For peers: one DNS name per pod and one for all. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: anchor-peers
  labels:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
    app.kubernetes.io/component: member
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
    app.kubernetes.io/component: member
  ports:
    - {name: peers, port: 7001, targetPort: peers, appProtocol: tcp}
    - {name: http, port: 8001, targetPort: http, appProtocol: tcp}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: anchor
  labels:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
spec:
  replicas: 3
  serviceName: anchor-peers
  # Bootstrapping needs all pods, so with ordered start-up the first would wait forever.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: anchor
      app.kubernetes.io/instance: anchor
      app.kubernetes.io/component: member
  # Deleting a pod keeps its data.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources: {requests: {storage: "8Gi"}}
  template:
    metadata:
      labels:
        app.kubernetes.io/component: "member"
        app.kubernetes.io/instance: "anchor"
        app.kubernetes.io/name: "anchor"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: anchor
              app.kubernetes.io/instance: anchor
              app.kubernetes.io/component: member
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: anchor
              app.kubernetes.io/instance: anchor
              app.kubernetes.io/component: member
      containers:
        - name: anchor
          image: "anchor:latest"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          args:
            - --id=$(POD_NAME)
            - --advertise=$(POD_NAME).anchor-peers.$(POD_NAMESPACE).svc
            - --dir=/data/anchor
            - "--host=0.0.0.0"
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: ANCHOR_PEERS
              valueFrom: {configMapKeyRef: {name: anchor-members, key: peers}}
            - name: ANCHOR_BOOTSTRAP_EXPECT
              valueFrom: {configMapKeyRef: {name: anchor-members, key: bootstrap-expect}}
            - name: ANCHOR_REPLACE_LOST
              valueFrom: {configMapKeyRef: {name: anchor-members, key: replace-lost}}
            - {name: ANCHOR_REJOIN, value: "true"}
            - {name: ANCHOR_INSECURE, value: "1"}
          ports:
            - {name: peers, containerPort: 7001}
            - {name: http, containerPort: 8001}
          startupProbe:  # opening a large data directory can take minutes
            httpGet: {path: /livez, port: http, scheme: HTTP}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 600
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTP}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTP}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # Keep serving until the Service has stopped routing new requests to this pod.
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 250m
              memory: 256Mi
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
---
# The jobs that examples/helm/restore.sh creates. They are only stored here, so no upgrade, rollback
# or sync can start a restore.
apiVersion: v1
kind: ConfigMap
metadata:
  name: anchor-restore
  labels:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
data:
  check: |
    apiVersion: batch/v1
    kind: Job
    metadata:
      generateName: anchor-check-
      labels:
        app.kubernetes.io/name: anchor
        app.kubernetes.io/instance: anchor
        app.kubernetes.io/component: restore
    spec:
      backoffLimit: 0
      template:
        metadata:
          labels:
            app.kubernetes.io/component: job
            app.kubernetes.io/instance: anchor
            app.kubernetes.io/name: anchor
        spec:
          enableServiceLinks: false
          securityContext:
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          automountServiceAccountToken: false
          restartPolicy: Never
          containers:
            - name: restore
              image: "anchor:latest"
              imagePullPolicy: IfNotPresent
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              resources: {"limits":{"memory":"2Gi"},"requests":{"cpu":"250m","memory":"256Mi"}}
              args:
                - snapshot
                - restore
                - --id=anchor-0
                - --host=0.0.0.0
                - --advertise=anchor-0.anchor-peers.$(POD_NAMESPACE).svc
                - --dir=/data/anchor
              env:
                - name: POD_NAMESPACE
                  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
              volumeMounts:
                - {name: data, mountPath: /data}
                - {name: tmp, mountPath: /tmp}
                - {name: backups, mountPath: /backups, readOnly: true}
                - {name: identity, mountPath: /identity, readOnly: true}
          volumes:
            - name: data
              emptyDir: {sizeLimit: "8Gi"}
            - name: tmp
              emptyDir: {}
            - name: backups
              persistentVolumeClaim:
                claimName: anchor-backups
            - name: identity
              secret:
                defaultMode: 288
                optional: true
                secretName: anchor-identity
  restore: |
    apiVersion: batch/v1
    kind: Job
    metadata:
      generateName: anchor-restore-
      labels:
        app.kubernetes.io/name: anchor
        app.kubernetes.io/instance: anchor
        app.kubernetes.io/component: restore
    spec:
      backoffLimit: 0
      template:
        metadata:
          labels:
            app.kubernetes.io/component: job
            app.kubernetes.io/instance: anchor
            app.kubernetes.io/name: anchor
        spec:
          enableServiceLinks: false
          securityContext:
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          automountServiceAccountToken: false
          restartPolicy: Never
          containers:
            - name: restore
              image: "anchor:latest"
              imagePullPolicy: IfNotPresent
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              resources: {"limits":{"memory":"2Gi"},"requests":{"cpu":"250m","memory":"256Mi"}}
              args:
                - snapshot
                - restore
                - --id=anchor-0
                - --host=0.0.0.0
                - --advertise=anchor-0.anchor-peers.$(POD_NAMESPACE).svc
                - --dir=/data/anchor
              env:
                - name: POD_NAMESPACE
                  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
              volumeMounts:
                - {name: data, mountPath: /data}
                - {name: tmp, mountPath: /tmp}
                - {name: backups, mountPath: /backups, readOnly: true}
                - {name: identity, mountPath: /identity, readOnly: true}
          volumes:
            - name: data
              persistentVolumeClaim: {claimName: data-anchor-0}
            - name: tmp
              emptyDir: {}
            - name: backups
              persistentVolumeClaim:
                claimName: anchor-backups
            - name: identity
              secret:
                defaultMode: 288
                optional: true
                secretName: anchor-identity
