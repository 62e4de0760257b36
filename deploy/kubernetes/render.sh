#!/bin/sh
# Brings what is made of other files up to date: the chart's copy of the alerts, and kvorum.yaml, which is the chart without what Helm says of itself. Needs helm.
set -eu
cd "$(dirname "$0")"
cp ../prometheus/rules.yaml ../helm/kvorum/files/rules.yaml
rendered=$(helm template kvorum ../helm/kvorum --set tls.clients.secret=kvorum-tls,tls.peers.secret=kvorum-tls)
{
  echo '# Three nodes, which need the secret kvorum-tls with ca.crt, tls.crt, tls.key and revoked.pem: kubectl apply --namespace NAMESPACE --filename kvorum.yaml'
  echo '# Made by render.sh from the chart in ../helm/kvorum. docs/operations/kubernetes.md explains it.'
  printf '%s\n' "$rendered" | grep -vE '^# Source: |managed-by: Helm|helm\.sh/chart: '
} >kvorum.yaml
