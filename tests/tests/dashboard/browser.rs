//! Drives Debian's Chromium through the DevTools protocol. Each message is NUL-terminated JSON.
//!
//! The browser has its own network namespace, with nothing but loopback. A tunnel connects it to the dashboard, as `ssh
//! -L` would.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;

use minipod_tests::netns::Netns;
use minipod_tests::wait::{self, WAIT_TIMEOUT};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::Mutex;

/// Chromium reads descriptor 3 and writes descriptor 4. Root cannot use its sandbox.
const START: &str = r#"PATH=$PATH:/usr/sbin; ip link set lo up
    TMPDIR=$PWD exec chromium-headless-shell --no-sandbox --disable-gpu --disable-background-networking \
      --no-proxy-server --hide-scrollbars --remote-debugging-pipe --user-data-dir="$PWD/profile" \
      --host-resolver-rules='MAP rebound.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1' \
      3<&0 4>&1 </dev/null >&2"#;

/// The width and the height of a window.
#[derive(Clone, Copy)]
pub struct WindowSize {
    pub width: u32,
    pub height: u32,
}

pub const LAPTOP: WindowSize = WindowSize { width: 1_280, height: 800 };
pub const PHONE: WindowSize = WindowSize { width: 375, height: 700 };

pub struct Browser {
    /// When `unshare` exits, all browser processes are killed.
    process: Child,
    pipe: Mutex<DevToolsPipe>,
    _profile: TempDir,
}

struct DevToolsPipe {
    calls: ChildStdin,
    messages: BufReader<ChildStdout>,
    last_id: u64,
    /// Script exceptions and Content Security Policy violations.
    complaints: Vec<String>,
}

impl Browser {
    pub async fn start() -> Browser {
        let profile = tempfile::tempdir().expect("a directory");
        let mut command = Command::new("unshare");
        command.args(["--net", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", START]).current_dir(&profile);
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("unshare");
        let calls = process.stdin.take().expect("piped");
        let messages = process.stdout.take().expect("piped");
        let pipe = DevToolsPipe { calls, messages: BufReader::new(messages), last_id: 0, complaints: Vec::new() };
        let browser = Browser { process, pipe: Mutex::new(pipe), _profile: profile };

        // After the first response, the browser's network namespace exists.
        browser.call(None, "Browser.getVersion", json!({})).await.expect("Chromium answers");
        browser
    }

    async fn call(&self, session: Option<&str>, method: &str, params: Value) -> Result<Value, String> {
        let mut pipe = self.pipe.lock().await;
        pipe.last_id += 1;
        let mut call = json!({"id": pipe.last_id, "method": method, "params": params});
        if let Some(session) = session {
            call["sessionId"] = session.into();
        }

        pipe.calls.write_all(format!("{call}\0").as_bytes()).await.expect("Chromium reads");
        loop {
            let mut bytes = Vec::new();
            let read = tokio::time::timeout(WAIT_TIMEOUT, pipe.messages.read_until(0, &mut bytes)).await;
            assert!(matches!(read, Ok(Ok(1..))), "Chromium has not responded to {method}: {read:?}");

            let message: Value = serde_json::from_slice(&bytes[..bytes.len() - 1]).expect("JSON");
            if message["id"] == pipe.last_id {
                return message.get("result").cloned().ok_or_else(|| format!("{method}: {message}"));
            }
            if message["method"] == "Runtime.exceptionThrown" || message["params"]["entry"]["source"] == "security" {
                pipe.complaints.push(message.to_string());
            }
        }
    }

    pub async fn take_complaints(&self) -> Vec<String> {
        std::mem::take(&mut self.pipe.lock().await.complaints)
    }

    /// A free port on the browser's loopback.
    pub fn listen(&self) -> (TcpListener, SocketAddr) {
        let network = Netns::of_process(self.process.id().expect("the browser runs"));
        let listener = network.within(|| std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).expect("a port");
        listener.set_nonblocking(true).expect("not blocking");
        let address = listener.local_addr().expect("an address");
        (TcpListener::from_std(listener).expect("a listener"), address)
    }

    /// Forwards a port on the browser's loopback to `target`, and returns its address.
    pub fn tunnel(&self, target: SocketAddr) -> SocketAddr {
        let (listener, address) = self.listen();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                tokio::spawn(
                    async move { copy_bidirectional(&mut client, &mut TcpStream::connect(target).await?).await },
                );
            }
        });
        address
    }

    pub async fn open(&self, url: &str) -> BrowserTab<'_> {
        self.open_target(json!({"url": "about:blank"}), url).await
    }

    /// Opens a tab that shares no storage with the others.
    pub async fn open_private(&self, url: &str) -> BrowserTab<'_> {
        let context = self.call(None, "Target.createBrowserContext", json!({})).await.expect("a context");
        self.open_target(json!({"url": "about:blank", "browserContextId": context["browserContextId"]}), url).await
    }

    async fn open_target(&self, params: Value, url: &str) -> BrowserTab<'_> {
        let target = self.call(None, "Target.createTarget", params).await.expect("a tab")["targetId"].take();
        let attached = self.call(None, "Target.attachToTarget", json!({"targetId": target, "flatten": true})).await;
        let session = attached.expect("attached")["sessionId"].as_str().expect("a session").to_owned();
        let tab = BrowserTab { browser: self, target, session };
        tab.call("Log.enable", json!({})).await;
        tab.call("Runtime.enable", json!({})).await;
        tab.call("Emulation.setFocusEmulationEnabled", json!({"enabled": true})).await;
        tab.resize(LAPTOP).await;
        tab.go(url).await;
        tab
    }
}

pub struct BrowserTab<'a> {
    browser: &'a Browser,
    target: Value,
    session: String,
}

impl BrowserTab<'_> {
    async fn call(&self, method: &str, params: Value) -> Value {
        self.browser.call(Some(&self.session), method, params).await.unwrap_or_else(|error| panic!("{error}"))
    }

    pub async fn close(self) {
        self.browser.call(None, "Target.closeTarget", json!({"targetId": self.target})).await.expect("closed");
    }

    pub async fn go(&self, url: &str) {
        self.call("Page.navigate", json!({"url": url})).await;
    }

    /// Also fails while the tab is navigating.
    async fn try_run(&self, script: &str) -> Result<Value, String> {
        let params = json!({"expression": script, "awaitPromise": true, "returnByValue": true});
        let mut answer = self.browser.call(Some(&self.session), "Runtime.evaluate", params).await?;
        match answer.get("exceptionDetails") {
            Some(exception) => Err(format!("{script}: {exception}")),
            None => Ok(answer["result"]["value"].take()),
        }
    }

    /// The value of a script's last expression.
    pub async fn run(&self, script: &str) -> Value {
        self.try_run(script).await.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Waits until an expression is true.
    pub async fn until(&self, condition: &str) {
        wait::until(condition, || async {
            let text = self.try_run(&format!("({condition}) ? null : document.body.innerText")).await?;
            text.as_str().map_or(Ok(()), |text| Err(text.to_owned()))
        })
        .await;
    }

    /// Waits until these strings are visible in an element.
    pub async fn until_text(&self, selector: &str, texts: &[&str]) {
        let shown = format!("document.querySelector({})?.innerText", json!(selector));
        self.until(&format!("{}.every(text => {shown}?.includes(text))", json!(texts))).await;
    }

    /// `key` is `Tab` or `Enter`.
    pub async fn press(&self, key: &str) {
        let (code, text) = if key == "Tab" { (9, "") } else { (13, "\r") };
        for (kind, text) in [("keyDown", text), ("keyUp", "")] {
            let event = json!({"type": kind, "key": key, "code": key, "windowsVirtualKeyCode": code, "text": text});
            self.call("Input.dispatchKeyEvent", event).await;
        }
    }

    pub async fn resize(&self, WindowSize { width, height }: WindowSize) {
        let metrics = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", metrics).await;
    }

    /// `scheme` is `light` or `dark`.
    pub async fn prefer(&self, scheme: &str) {
        self.call(
            "Emulation.setEmulatedMedia",
            json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        )
        .await;
    }

    /// A PNG of the whole document, when all its parts have loaded.
    pub async fn screenshot(&self) -> Vec<u8> {
        self.until("!document.querySelector('[data-loading]')").await;
        let shot = self.call("Page.captureScreenshot", json!({"format": "png", "captureBeyondViewport": true})).await;
        minipod_proto::base64::decode(shot["data"].as_str().expect("a picture")).expect("base64")
    }
}
