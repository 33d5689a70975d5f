//! Generates equivalent configurations for the reverse proxies in the `gateway` benchmark. Each route has its own host,
//! and all routes share one endpoint. Every proxy reuses its upstream connections and sets the `X-Forwarded-*` headers.

use std::net::SocketAddr;

use minipod_routing::{
    route::{Action, Forward, Route},
    table::{self, Backend, Certificate, Row, Settings, Site},
};

use super::load::host;

/// The addresses and files of one proxy.
pub struct Setting {
    pub http: SocketAddr,
    pub https: SocketAddr,
    pub backend: SocketAddr,
    /// Contains `pair.pem`, with the certificate and its key.
    pub directory: String,
    pub pair: String,
}

fn each(routes: usize, text: impl Fn(usize, String) -> String) -> String {
    (0..routes).map(|route| text(route, host(route))).collect()
}

pub fn minipod(setting: &Setting, routes: usize) -> Vec<u8> {
    let mut rows = vec![
        Row::Settings(Settings { default_certificate: Some("bench/tls".into()), ..Settings::default() }),
        Row::Certificate(Certificate {
            name: "bench/tls".into(),
            chain: setting.pair.clone(),
            key: setting.pair.clone(),
        }),
    ];

    for number in 0..routes {
        let name = format!("bench/site-{number}:80");
        let action = Action::Forward(Box::new(Forward { backend: name.clone(), ..Forward::default() }));
        let route = Route { source: format!("bench/site-{number}"), action, ..Route::default() };
        rows.push(Row::Site(Site { host: host(number), routes: vec![route], ..Site::default() }));
        rows.push(Row::Backend(Backend { name, endpoints: vec![setting.backend], ..Default::default() }));
    }

    table::to_file(rows.iter().map(|row| (row.key(), row.to_json())))
}

/// The routes share one upstream, as in ingress-nginx. Otherwise each would have connections of its own.
pub fn nginx(setting: &Setting, routes: usize) -> String {
    let Setting { http, https, backend, directory, .. } = setting;
    let servers = each(routes, |_, host| {
        format!("server {{ listen {http}; server_name {host}; location / {{ proxy_pass http://backend; }} }}\n")
    });

    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = paths.map(|name| format!("{name}_temp_path {directory}/{name};")).concat();
    format!(
        "daemon off; user root; worker_processes 1; pid {directory}/pid;
        events {{ worker_connections 4096; }}
        http {{
            {paths}
            access_log off; keepalive_requests 100000000; server_names_hash_max_size 8192;
            proxy_http_version 1.1; proxy_max_temp_file_size 0; proxy_buffers 8 16k;
            proxy_set_header Connection ''; proxy_set_header Host $http_host;
            proxy_set_header X-Real-IP $remote_addr; proxy_set_header X-Forwarded-For $remote_addr;
            proxy_set_header X-Forwarded-Host $http_host; proxy_set_header X-Forwarded-Proto $scheme;
            proxy_set_header X-Forwarded-Port $server_port; proxy_set_header X-Request-ID $request_id;
            proxy_set_header X-Forwarded-Scheme $scheme; proxy_set_header X-Scheme $scheme;
            upstream backend {{ server {backend}; keepalive 256; keepalive_requests 100000000; }}
            server {{ listen {http} default_server; return 404; }}
            server {{
                listen {https} ssl; ssl_protocols TLSv1.2 TLSv1.3;
                ssl_certificate {directory}/pair.pem; ssl_certificate_key {directory}/pair.pem;
                location / {{ proxy_pass http://backend; }}
            }}
            {servers}
        }}"
    )
}

/// The routes share one backend, for the same reason as with nginx.
pub fn haproxy(setting: &Setting) -> String {
    let Setting { http, https, backend, directory, .. } = setting;
    format!(
        "global
            nbthread 1
            maxconn 4096
        defaults
            mode http
            timeout connect 5s
            timeout client 60s
            timeout server 60s
            http-reuse always
        frontend front
            bind {http}
            bind {https} ssl crt {directory}/pair.pem
            option forwardfor
            http-request set-header X-Real-IP %[src]
            http-request set-header X-Forwarded-Host %[req.hdr(host)]
            http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
            http-request set-header X-Forwarded-Port %[dst_port]
            use_backend %[req.hdr(host),lower,map({directory}/config)]
        backend all
            server only {backend}\n"
    )
}

pub fn haproxy_map(routes: usize) -> String {
    each(routes, |_, host| format!("{host} all\n"))
}

pub fn traefik(setting: &Setting, routes: usize) -> String {
    let Setting { backend, directory, .. } = setting;
    let routes = each(routes, |number, host| {
        format!(
            "[http.routers.r{number}]\nrule = 'Host(`{host}`)'\nentryPoints = ['http']\nservice = 's{number}'
            [[http.services.s{number}.loadBalancer.servers]]\nurl = 'http://{backend}'\n"
        )
    });
    format!(
        "[tls.stores.default.defaultCertificate]\ncertFile = '{directory}/pair.pem'\nkeyFile = '{directory}/pair.pem'
        [http.routers.tls]\nrule = 'PathPrefix(`/`)'\nentryPoints = ['https']\nservice = 's0'\n[http.routers.tls.tls]
        {routes}"
    )
}

/// By default, traefik checks online for a new version and throttles configuration changes to one every 2 seconds.
pub fn traefik_arguments(setting: &Setting) -> [String; 6] {
    [
        "--global.checkNewVersion=false".into(),
        "--global.sendAnonymousUsage=false".into(),
        "--providers.providersThrottleDuration=10ms".into(),
        format!("--providers.file.directory={}/watched", setting.directory),
        format!("--entryPoints.http.address={}", setting.http),
        format!("--entryPoints.https.address={}", setting.https),
    ]
}
