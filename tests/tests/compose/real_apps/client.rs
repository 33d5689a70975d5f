//! The users of an app. They upload files, and check through the app's own API that none is lost.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use minipod_tests::filebox::{Load, Write, Writer};
use minipod_tests::netns::Netns;
use minipod_tests::wait;
use serde::de::DeserializeOwned;

use super::apps::RealApp;

/// The host in the apps' URLs.
const HOST: &str = "localhost";
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

pub struct Client {
    pub app: &'static RealApp,
    /// Where the client runs.
    pub netns: Netns,
    pub address: SocketAddr,
}

impl Client {
    pub fn start_writer(&self) -> Writer {
        let request = self.app.upload_request;
        let load = Load { interval: WRITE_INTERVAL, host: HOST.to_owned(), request, ..Load::default() };

        self.netns.within(|| Writer::start(self.address, &load))
    }

    /// Checks that the app lists each acknowledged write and serves its content, and still has its first data.
    #[track_caller]
    pub fn assert_has(&self, writes: &[Write], moment: &str) {
        let urls = wait::blocking("the list of uploads", || (self.app.list_uploads)(self));
        let stored = self.download(&urls);

        let acknowledged: Vec<&Write> = writes.iter().filter(|write| write.is_acknowledged()).collect();
        let lost: Vec<_> = acknowledged.iter().filter(|write| !stored.contains(&write.content())).collect();
        assert!(!acknowledged.is_empty(), "{moment}: nothing was written");
        assert!(lost.is_empty(), "{moment}: {} of {} writes are lost: {lost:?}", lost.len(), acknowledged.len());

        let page = self.get(self.app.welcome_path);
        assert!(page.as_ref().is_ok_and(|page| page.contains("welcome")), "{moment}: {page:?}");
        eprintln!(
            "{}, {moment}: has all {} acknowledged of {} writes",
            self.app.name,
            acknowledged.len(),
            writes.len()
        );
    }

    pub fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        let body = self.get(path)?;
        serde_json::from_str(&body).map_err(|error| format!("{error}: {body}"))
    }

    fn get(&self, path: &str) -> Result<String, String> {
        self.curl(&format!("--fail 'http://{HOST}{path}'"))
    }

    /// The bodies of the responses. That of a missing file is an error page.
    fn download(&self, urls: &[String]) -> BTreeSet<String> {
        if urls.is_empty() {
            return BTreeSet::new();
        }

        let work = tempfile::tempdir().expect("a directory");
        let list = work.path().join("urls");
        let files = work.path().join("files");
        let lines: Vec<String> = urls.iter().map(|url| format!("url = {url}")).collect();
        fs::write(&list, lines.join("\n")).expect("written");

        let options = format!("--remote-name-all --create-dirs --output-dir {} -K {}", files.display(), list.display());
        self.curl(&options).unwrap_or_else(|failure| panic!("{failure}"));

        let files = fs::read_dir(files).expect("a directory").flatten();
        files.map(|file| fs::read_to_string(file.path()).expect("text")).collect()
    }

    /// Connects to the app, whatever host a URL has.
    fn curl(&self, options: &str) -> Result<String, String> {
        let address = self.address;
        self.netns.try_run(&format!("curl -sS --noproxy '*' --max-time 60 --connect-to ::{address} {options}"))
    }
}
