# Runs filebox from its Compose file, with `minictl compose` or Docker Compose. site.rs describes the functions.

compose() {
    PASSWORD=bench PROGRAM=$(cat common/version.py) $TOOL -f "$EXAMPLE/compose.yaml" -f compose.yaml "$@"
}

start() {
    compose up --detach --wait --no-build
}

update() {
    start
}

undo() {
    if [ "$SIDE" = docker ]; then
        start
    else
        minictl -n filebox rollout undo deployment/proxy
        minictl -n filebox rollout status deployment/proxy
    fi
}

# Both tools replace single containers by default.
allow_in_place() {
    :
}
