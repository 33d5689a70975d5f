# Appends numbered lines to the volume's file `log`. The file /witness/$CLAIM, which all nodes share, records the
# volume's state at each start, and each line after it is written. If /witness/sync exists, a line counts as written
# only once it is synced.
trap 'is_ending=yes' TERM
witness=/witness/$CLAIM
read -r uptime _ < /proc/uptime
run=$NODE@$uptime
cd /data
if [ ! -e "$witness" ]; then
  cp -r /witness/ballast . && : > log
  [ -e /witness/sync ] && sync -f .
fi

state=partial
diff -rq /witness/ballast ballast && awk '$1 != NR { exit 1 }' log && state=whole
set -- $(tail -n 1 log)
number=${1:-0}
echo "start $run $state $number ${2:-nobody}" >> "$witness"

# The last line is written after SIGTERM, so a copy taken before the pod stops always lacks it.
while :; do
  is_last=$is_ending
  # A line of 64 bytes never crosses a page, so a full disk takes all of it or nothing.
  if [ ! "$is_broken" ] && printf '%-63s\n' "$((number + 1)) $run" >> log; then
    number=$((number + 1))
    read -r uptime _ < /proc/uptime
    # After a failed sync, nobody knows whether the file has the line.
    [ -e /witness/sync ] && ! sync log && is_broken=yes
    [ "$is_broken" ] || echo "wrote $run $number $uptime" >> "$witness"
  fi
  [ "$is_last" ] && exit
  [ "$is_ending" ] || { sleep 0.5 & wait; }
done
