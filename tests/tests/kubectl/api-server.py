"""The server of the APIService in api-services.txt. It runs in a pod, and accepts only the front proxy as its client."""

import http.server
import json
import ssl

VERSION = "weather.example.com/v1"
RESOURCE = {"name": "forecasts", "singularName": "forecast", "kind": "Forecast", "namespaced": True, "verbs": ["get", "list"]}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        caller = {name: self.headers.get_all(name) for name in ["X-Remote-User", "X-Remote-Group", "Authorization"]}
        forecast = {"apiVersion": VERSION, "kind": "Forecast", "metadata": {"name": "today"}, "path": self.path, **caller}
        answer = {
            f"/apis/{VERSION}": {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": VERSION, "resources": [RESOURCE]},
            f"/apis/{VERSION}/namespaces/default/forecasts": {"apiVersion": VERSION, "kind": "ForecastList", "items": [forecast]},
        }.get(self.path.split("?")[0], forecast)
        body = json.dumps(answer).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("/hook/tls.crt", "/hook/tls.key")
tls.load_verify_locations("/hook/front-proxy.crt")
tls.verify_mode = ssl.CERT_REQUIRED
server = http.server.ThreadingHTTPServer(("", 8443), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
