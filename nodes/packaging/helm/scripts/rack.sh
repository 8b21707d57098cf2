# shellcheck shell=bash
# rack.sh ZONE_LABEL RACK_LABEL: writes /ZONE/RACK to /tmp/rack, from the labels of this pod's machine.
# shellcheck source=common.sh
. /etc/hadal/common.sh

# Init containers run again after a reboot, when the Kubernetes API may be down.
[ ! -s /tmp/rack ] || exit 0

api GET "nodes/$NODE_NAME" >node.json
rack=
for label; do
  value=$(jq -r --arg key "$label" '.metadata.labels[$key] // ""' node.json)
  # A guess could put all replicas of a block in one zone.
  [ -n "$value" ] || fail "the machine $NODE_NAME has no label $label. Add it, or change availabilityZones in the values."
  rack+=/$value
done
echo "$rack" >/tmp/rack
