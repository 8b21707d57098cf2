# shellcheck shell=bash
# Replaces all certificates and their keys. Running nodes reload them.
# shellcheck source=common.sh
. /etc/hadal/common.sh

load secrets ca
for role in "${roles[@]}" gateway admin; do
  load secrets "$role-tls"
  [[ $role != gateway || -e gateway-tls/ca.pem ]] || continue
  hadal tls renew --days "$VALIDITY_DAYS" --out "$role-tls" ca
  save_certificates "$role"
done
