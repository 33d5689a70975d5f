# A new single-board computer: nobody has set its clock, and its kernel has the memory cgroup turned off.
date --set=2020-01-01
refuses "timedatectl set-ntp true" minictl init
date --set="@$now"
refuses "add cgroup_enable=memory" minictl init
prints "" minictl uninstall --yes
[ ! -e /var/lib/minipod ] || fail "the data is still there"
