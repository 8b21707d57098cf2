# shellcheck shell=bash
# Sourced by all scripts. The Jobs edit a Secret or a ConfigMap as a directory with one file per entry.
set -euo pipefail
shopt -s nullglob inherit_errexit
trap 'exit 143' TERM
cd "$(mktemp -d)"

account=/var/run/secrets/kubernetes.io/serviceaccount
namespace=$(<$account/namespace)
# shellcheck disable=SC2034 # Used by the other scripts.
roles=(journalnode namenode datanode)

fail() { echo "error: $*" >&2; exit 1; }

# api METHOD PATH [CURL OPTION...]: calls the Kubernetes API. A GET prints {} for a missing object.
api() {
  local scope=api/v1/namespaces/$namespace status
  case $2 in
    statefulsets/*) scope=apis/apps/v1/namespaces/$namespace ;;
    nodes/*) scope=api/v1 ;;
  esac
  status=$(curl --silent --show-error --max-time 30 --retry 3 --retry-connrefused --request "$1" \
    --cacert $account/ca.crt --header @<(echo "Authorization: Bearer $(<$account/token)") \
    --output response --write-out '%{http_code}' "${@:3}" \
    "https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT/$scope/$2")
  case $1,$status in
    *,2??) cat response ;;
    GET,404) echo '{}' ;;
    *) fail "$1 $2 returned $status: $(<response)" ;;
  esac
}

# load secrets|configmaps NAME: unpacks RELEASE-NAME, if it exists, into the directory NAME.
load() {
  api GET "$1/$RELEASE-$2" >"$2.json"
  mkdir "$2"
  jq -r '.kind as $kind | .data // {} | to_entries[]
    | "\(.key) \(.value | if $kind == "Secret" then . else @base64 end)"' "$2.json" |
    while read -r name value; do base64 -d <<<"$value" >"$2/$name"; done
}

# save secrets|configmaps NAME [DIRECTORY]: writes it back. Fails if it has changed since `load`.
# Helm does not own these objects, so they outlive the release, as the volumes do.
save() {
  local file request=(PUT "$1/$RELEASE-$2")
  [ "$(<"$2.json")" != '{}' ] || request=(POST "$1")
  for file in "${3:-$2}"/*; do echo "[\"${file##*/}\", \"$(base64 -w0 "$file")\"]"; done >entries
  jq --slurpfile entries entries --arg type "$1" --arg name "$RELEASE-$2" '
    .metadata.name = $name | .metadata.labels["hadal/cluster"] = env.RELEASE | del(.data, .binaryData)
    | reduce $entries[] as [$key, $value] (.;
        if $type == "secrets" then .data[$key] = $value
        elif $key | endswith(".jks") then .binaryData[$key] = $value
        else .data[$key] = ($value | @base64d) end)' "$2.json" >request
  api "${request[@]}" --header 'Content-Type: application/json' --data-binary @request >/dev/null
}

# save_certificates ROLE: saves the role's Secret, along with the public files of the CA.
save_certificates() {
  cp ca/ca.pem "$1-tls"
  [ ! -e ca/crl.pem ] || cp ca/crl.pem "$1-tls"
  save secrets "$1-tls"
}
