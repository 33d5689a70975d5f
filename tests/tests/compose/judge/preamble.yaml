# The start of every compose file of a scenario. A service counts its runs in each directory below /m, and serves its
# NAME at port 8000. With EXIT, it exits with that code instead. USR1 and USR2 let it exit with 3 and 0.
x-script: &script |
  trap 'for d in /m/*/; do [ -z "$$NOTES_STOP" ] || printf "$$NAME," >>"$${d}stops"; done; exit 0' TERM
  trap 'exit 3' USR1; trap 'exit 0' USR2
  for d in /m/*/; do printf x >>"$$d$$NAME.runs"; done 2>/dev/null
  [ -z "$$EXIT" ] || exit $$EXIT
  echo "$$NAME$$VERSION" >/tmp/index.html; httpd -p $${PORT:-8000} -h /tmp
  sleep 9999 & wait
x-app: &app
  image: minipod.local/busybox
  command: [sh, -c, *script, "judged-${PROJECT}"]
  stop_grace_period: 2s
  deploy: {update_config: {monitor: 1s}}
