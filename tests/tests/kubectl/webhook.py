"""The webhooks of webhooks.txt. It runs in a pod."""

import base64
import http.server
import json
import ssl

# The version of the review that each webhook understands.
VERSIONS = {
    "/mutate": "admission.k8s.io/v1beta1",
    "/validate": "admission.k8s.io/v1",
    "/convert": "apiextensions.k8s.io/v1beta1",
}


def mutate(request):
    patch = [{"op": "add", "path": "/metadata/labels", "value": {"by": request["operation"].lower()}}]
    return {"allowed": True, "patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(patch).encode()).decode()}


def validate(request):
    subject = request["object"] or request["oldObject"]
    if "forbidden" in json.dumps(subject) or (request["operation"] == "DELETE" and request["name"] == "precious"):
        return {"allowed": False, "status": {"code": 403, "reason": "Forbidden", "message": f"no {request['operation']} of {request['kind']['kind']}"}}
    return {"allowed": True, "warnings": [f"seen with {subject.get('metadata', {}).get('labels')}"]}


def convert(request):
    """In v2, the field `size` of v1 is called `count`."""
    old, new = ("size", "count") if request["desiredAPIVersion"].endswith("v2") else ("count", "size")
    objects = [{**one, "apiVersion": request["desiredAPIVersion"], new: one[old]} for one in request["objects"]]
    return {"result": {"status": "Success"}, "convertedObjects": objects}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        answer = {"/mutate": mutate, "/validate": validate, "/convert": convert}[self.path](request)
        if review["apiVersion"] != VERSIONS[self.path]:
            return self.send_error(400)
        # Only v1 wants the uid back.
        if review["apiVersion"].endswith("/v1"):
            answer["uid"] = request["uid"]
        body = json.dumps({**review, "response": answer}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("/hook/tls.crt", "/hook/tls.key")
server = http.server.ThreadingHTTPServer(("", 8443), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
