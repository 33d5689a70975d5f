# Runs filebox from its manifests, with minictl or kubectl. site.rs describes the functions.

start() {
    "$MINIPOD_JUDGES/kubectl" kustomize --load-restrictor=LoadRestrictionsNone "$SIDE" | $TOOL apply -f -
    for name in db backend worker proxy; do
        $TOOL rollout status deployment/$name
    done
}

update() {
    if [ "$1" = web ]; then deployment=proxy; else deployment=$1; fi
    containers="[{\"name\": \"$1\", \"args\": [\"$2\"]}]"
    $TOOL patch deployment $deployment -p "{\"spec\": {\"template\": {\"spec\": {\"containers\": $containers}}}}"
    $TOOL rollout status deployment/$deployment
}

undo() {
    $TOOL rollout undo deployment/proxy
    $TOOL rollout status deployment/proxy
}

allow_in_place() {
    $TOOL annotate deployment proxy minipod.dev/release-in-place=true
}
