#!/bin/sh
# Runs ./backup.sh under the lock "nightly", with nothing but curl.
#
# It opens a session, joins the lock's queue with a key, and waits for its turn. The key's
# create_revision is the fencing token. Unlike "anchor.pyz lock", the script does not stop the job
# if the lock is lost, so whatever the job writes to must check that token.
#
# For a node on another host, set url to https://HOST:8001, and put the lines "cacert ca.crt" and
# "oauth2-bearer TOKEN" into a private ~/.curlrc.
set -e
url=http://localhost:8001
session=$(curl -fsS $url/sessions -d '{"ttl_seconds": 15}' | cut -d'"' -f4)
key=nightly/$(printf %.16s "$session")
trap 'curl -fsS -X DELETE $url/sessions/$session >/dev/null' EXIT  # releases the lock
trap 'exit 1' HUP INT TERM
while sleep 3 && kill -0 $$; do
  curl -s -m 3 -X POST "$url/sessions/$session/keepalive" || true
done >/dev/null 2>&1 &
curl -fsS -X PUT "$url/kv/$key?session=$session" -d "$(uname -n)" >/dev/null
curl -fsS "$url/locks/wait?key=$key" -w '%{http_code}' | grep -qE '^204|"holding"' || exit 1
entry=$(curl -fsS "$url/kv/$key" -H 'Accept: application/json')
token=$(printf %s "$entry" | sed 's/.*"create_revision": *\([0-9]*\).*/\1/')
./backup.sh "$token"
