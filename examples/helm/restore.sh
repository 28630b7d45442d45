#!/bin/sh
# Replaces a release's data with a backup. It is safe to run again after a failure.
set -eu

usage() {
  echo >&2 "usage: restore.sh NAMESPACE STATEFULSET [BACKUP [OPTION...]]

BACKUP is /backups/FILE, /backups or s3://BUCKET/PREFIX, and without it the backup
files are listed. With both backup.schedule and backupLocation.volume, the CronJob's
backups are below /backups, and those of the nodes below /archive.

These options are passed to 'anchor snapshot restore':
  --to=POINT  --users=old  --cluster-id=ID  --identity=FILE  --skip-hash-check

Give POINT as a revision or a time. An age such as 1h would mean different points
in the trial and in the real restore.

For encrypted backups, store the private key as follows, pass
--identity=/identity/backup.key, and delete the Secret afterwards:
  kubectl create secret generic STATEFULSET-identity --from-file=backup.key"
  exit 2
}

[ $# -ge 2 ] || usage
namespace=$1 name=$2
shift 2
for word; do  # with --help or --dir, for example, the jobs would succeed without restoring
  case $word in
    /* | s3://* | --to=* | --users=* | --cluster-id=* | --identity=* | --skip-hash-check) ;;
    *) usage ;;
  esac
done
container=/spec/template/spec/containers/0

kubectl() { command kubectl --namespace="$namespace" "$@"; }
field() { kubectl get "$1" -o "jsonpath={$2}"; }

# Deletes $1-$2 to $1-$3, and waits. A label would miss the claims that were created in advance.
# shellcheck disable=SC2046  # each name is one word
delete() { kubectl delete $(seq "$2" "$3" | sed "s|^|$1-|") --ignore-not-found --timeout=5m; }

# Appends an operation to $patch, the JSON patch for the job. Takes a path in the container and JSON.
add() { patch="${patch:+$patch,}{\"op\": \"add\", \"path\": \"$container/$1\", \"value\": $2}"; }

# Runs a job of templates/restore.yaml, and prints its log. A failed job stays, for inspection.
run_job() {
  manifest=$(field "configmap/$name-restore" ".data.$1")
  if [ -z "$backups" ]; then  # a missing claim would block the pod; without a source, the volume is empty
    manifest=$(printf '%s\n' "$manifest" | sed "/claimName: $name-backups\$/d")
  fi
  job=$(printf '%s\n' "$manifest" | kubectl patch --local -f - --type=json -p "[$patch]" -o json |
    kubectl create -f - -o name)
  echo "Waiting for $job. If it does not start, see 'kubectl -n $namespace events'."
  result=
  until [ "$result" ]; do  # `kubectl wait` cannot wait for one of two conditions
    sleep 1
    conditions=$(field "$job" '.status.conditions[?(@.status=="True")].type')
    case $conditions in
      *Complete*) result=complete ;;
      *Failed*) result=failed ;;
    esac
  done
  log=$(kubectl logs "$job") || true  # an evicted pod has no log
  printf '%s\n' "$log"
  [ "$result" = complete ] || exit 1
  kubectl delete "$job" --cascade=foreground
}

# These come from the StatefulSet, in case a tool such as Kustomize changed them.
image=$(field "statefulset/$name" '.spec.template.spec.containers[0].image')
credentials=$(field "statefulset/$name" '.spec.template.spec.containers[0].envFrom')
claim=$(field "statefulset/$name" '.spec.volumeClaimTemplates[0].spec')
labels=$(field "statefulset/$name" .spec.selector.matchLabels)
replicas=$(field "configmap/$name-members" .data.bootstrap-expect)  # an earlier attempt may have left 0 pods
backups=$(kubectl get "pvc/$name-backups" --ignore-not-found -o name)
patch=
add image "\"$image\""
add envFrom "${credentials:-[]}"

if [ $# -eq 0 ]; then
  add command '["python3", "-c"]'
  add args '["import glob, os, time\nfor file in sorted(glob.glob(\"/backups/*.backup*\"), key=os.path.getmtime): print(time.ctime(os.path.getmtime(file)), file)"]'
  run_job check
  exit
fi
for word; do
  add args/- "\"$(printf %s "$word" | sed 's/["\\]/\\&/g')\""
done

trap 'echo "The check failed. Nothing was stopped, and no data was deleted." >&2' EXIT
run_job check
# The job has no terminal, so it only warns if access has changed since the restored point.
if [ -t 0 ] && printf %s "$log" | grep -qF -e --users=old; then
  trap 'echo "Nothing was stopped. Pass --users=old or --users=latest." >&2' EXIT
  printf 'Keep these changes of access? [y/N] '
  read -r reply
  [ "$reply" = y ] || [ "$reply" = yes ] || exit 1
fi

trap 'echo "The restore is incomplete. Correct the error, and run this command again." >&2' EXIT
# A claim cannot be deleted while a pod refers to it, even a finished one.
kubectl delete jobs -l "app.kubernetes.io/instance=$name,app.kubernetes.io/component=restore" --cascade=foreground
kubectl delete "job/$name-restore" --ignore-not-found --cascade=foreground  # from kubernetes/restore.yaml
kubectl scale "statefulset/$name" --replicas=0
delete "pod/$name" 0 8
delete "pvc/data-$name" 0 0
kubectl create -f - <<END
{"apiVersion": "v1", "kind": "PersistentVolumeClaim",
 "metadata": {"name": "data-$name-0", "labels": $labels}, "spec": $claim}
END
run_job restore
# The other volumes go only now, including those that a scale-down left behind.
delete "pvc/data-$name" 1 8
kubectl scale "statefulset/$name" --replicas="$replicas"
trap - EXIT
kubectl rollout status "statefulset/$name"
