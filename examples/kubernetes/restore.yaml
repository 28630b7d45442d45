# Restores the cluster from a backup made by backup.yaml or the chart's backup.schedule. These steps
# delete the current data, so check first that the backup exists. NAME is the backup's file name:
#
#   kubectl scale statefulset anchor --replicas=0
#   kubectl delete pvc data-anchor-0 data-anchor-1 data-anchor-2
#   sed 's/NAME.backup/anchor-backup-29700000-abcde.backup/' examples/kubernetes/restore.yaml | kubectl apply -f -
#   kubectl wait --for=condition=complete --timeout=1h job/anchor-restore
#   kubectl scale statefulset anchor --replicas=3
#
# The first member then holds all data, and the others join it. Writes succeed once all three vote.
#
# To restore from S3, replace the file name with s3://BUCKET/PREFIX and optionally add --to=POINT.
# Remove the volume `backups`, and give the container `envFrom: [{secretRef: {name: SECRET}}]`. If the
# backups are encrypted, mount a Secret with the private key and add --identity=FILE.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-anchor-0
  labels:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 8Gi}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: anchor-restore
  labels:
    app.kubernetes.io/name: anchor
    app.kubernetes.io/instance: anchor
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: anchor
        app.kubernetes.io/instance: anchor
        app.kubernetes.io/component: job
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: restore
          image: anchor:latest
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          args:
            - snapshot
            - restore
            - /backups/NAME.backup
            - --id=anchor-0
            - --host=0.0.0.0
            - --advertise=anchor-0.anchor-peers.$(POD_NAMESPACE).svc
            - --dir=/data/anchor
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: backups, mountPath: /backups, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-anchor-0}
        - name: backups
          persistentVolumeClaim: {claimName: anchor-backups}
        - name: tmp
          emptyDir: {}
