# shellcheck shell=bash
# Creates the file system if the first installation asked for it. Later runs do nothing, even if the
# volumes are empty: they may have been lost.
# shellcheck source=common.sh
. /etc/hadal/common.sh

load configmaps state
if [ ! -e state/init-requested ]; then
  echo "nothing to do: the ConfigMap $RELEASE-state does not request a new file system"
  exit
fi
result=$(hadal init --wait)
echo "$result"
echo "${result##* }" >state/cluster-id
rm state/init-requested
save configmaps state
