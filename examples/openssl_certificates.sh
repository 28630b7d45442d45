#!/bin/sh
# Creates certificates for three nodes and one user with openssl, and rotates their CA.
# `anchor.pyz help reference-security` shows how to start the nodes with them.
set -eu

# For real hosts, give each node its own names and addresses instead.
SERVER_NAMES=DNS:localhost,IP:127.0.0.1

usage() {
  echo >&2 "usage: openssl_certificates.sh STEP

  create      create the CA in ca1, trusted.crt, and certificates for node1 to node3 and billing

To rotate the CA, finish each of these steps on all nodes and clients before you begin the next:

  trust-both  create the new CA in ca2, and put both CAs into trusted.crt
  reissue     replace the nodes' certificates, and issue ca2/billing.crt for the client to use
  trust-new   remove the old CA from trusted.crt"
  exit 2
}

new_key() { openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@"; }

new_ca() {  # directory
  mkdir -m 700 "$1"
  new_key -x509 -days 3650 -subj "/CN=Example $1" \
    -addext keyUsage=critical,keyCertSign,cRLSign -keyout "$1/ca.key" -out "$1/ca.crt"
}

issue() {  # CA directory, file, common name, purposes, alternative names
  printf 'extendedKeyUsage=%s\nsubjectAltName=%s\n' "$4" "$5" > "$1/extensions"
  new_key -subj "/CN=$3" -keyout "$2.key" -out "$1/request"
  openssl x509 -req -in "$1/request" -CA "$1/ca.crt" -CAkey "$1/ca.key" -CAcreateserial \
    -days 825 -extfile "$1/extensions" -out "$2.crt"
}

issue_all() {  # CA directory
  for node in node1 node2 node3; do
    mkdir -p $node
    issue "$1" $node/server $node-server serverAuth $SERVER_NAMES
    issue "$1" $node/peer $node serverAuth,clientAuth DNS:$node
  done
  issue "$1" "$1/billing" billing clientAuth DNS:billing
}

# A running node must never read half of the file.
trust() { cat "$@" > trusted.new; mv trusted.new trusted.crt; }

case $* in
  create) new_ca ca1; issue_all ca1; trust ca1/ca.crt ;;
  trust-both) new_ca ca2; trust ca1/ca.crt ca2/ca.crt ;;
  reissue) issue_all ca2 ;;
  trust-new) trust ca2/ca.crt ;;
  *) usage ;;
esac
