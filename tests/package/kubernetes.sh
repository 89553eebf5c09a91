#!/usr/bin/env bash
# A real API server admits the chart's pods at the restricted security level. No kubelet runs them.
# Needs etcd, kube-apiserver, kube-controller-manager, kubectl and helm.
# shellcheck source=tests/package/common.sh
source "$(dirname "$0")/common.sh"

openssl genrsa -out accounts.key 2048
echo 'test,admin,1,system:masters' >tokens.csv
etcd >etcd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
    --endpoint-reconciler-type none --cert-dir certs --token-auth-file tokens.csv --service-account-issuer https://localhost \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key >server.log 2>&1 &
export HOME=$work KUBECONFIG=$work/kubeconfig
kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority certs/apiserver.crt
kubectl config set-credentials test --token test
kubectl config set-context test --cluster test --user test --namespace abide
kubectl config use-context test
eventually kubectl create namespace abide
kubectl label namespace abide pod-security.kubernetes.io/enforce=restricted
kube-controller-manager --kubeconfig kubeconfig --controllers statefulset,serviceaccount --leader-elect=false \
    --secure-port 0 >controller.log 2>&1 &

helm install plain "$repository/ops/package/helm" --set image.repository=abide
helm install full "$repository/ops/package/helm" --values "$repository/tests/package/values.yaml" \
    --set podMonitor.enabled=false,prometheusRule.enabled=false
eventually kubectl get pods plain-{0..2} full-{0..4}

sizes_from_request() { kubectl get statefulset plain --output yaml | grep -c requests.cpu; }
upgrade() { helm upgrade plain "$repository/ops/package/helm" --set image.repository=abide "$@"; }
certificates() { kubectl get secret plain-peer-certificates --output 'jsonpath={.data}'; }
installed=$(certificates)
upgrade --set replicas=4
expect "certificates after an upgrade" "$(certificates)" "$installed"
expect "a new release after an upgrade" "$(sizes_from_request)" 1
expect "revisions of the pods" "$(kubectl get controllerrevisions --output name | grep -c /plain-)" 1
upgrade --set sizeFromRequest=false
upgrade
expect "an earlier release after an upgrade" "$(sizes_from_request)" 0

eventually kubectl get serviceaccount default
kubectl run unrestricted --image abide 2>control.log && fail "the namespace admits any pod"
grep -q 'violates PodSecurity' control.log
kubectl get pods,pdb,services,networkpolicies
