//! What differs between the apps: their images, and how a client stores and lists files. The projects are in
//! `tests/testdata/real_apps`. Each upload becomes a file in the app's data and a row in its database.

use serde::Deserialize;

use super::client::Client;

/// `owner:opensesame`, which the projects' `set-up.sh` creates.
const AUTHORIZATION: &str = "Authorization: Basic b3duZXI6b3BlbnNlc2FtZQ==";

const GITEA_ATTACHMENTS: &str = "/api/v1/repos/owner/notes/issues/1/assets";
const WORDPRESS_MEDIA: &str = "/?rest_route=/wp/v2/media";
/// The most that WordPress lists at once.
const WORDPRESS_PAGE_SIZE: usize = 100;

pub struct RealApp {
    /// The project's directory, and the beginning of its images' names.
    pub name: &'static str,
    pub database_image: &'static str,
    /// The directories that the project mounts, and that its services must own.
    pub data_directories: &'static [&'static str],
    /// A path whose response has the word `welcome`, which `set-up.sh` has stored.
    pub welcome_path: &'static str,
    /// The HTTP request that stores a file, given the host, its name and its content.
    pub upload_request: fn(&str, &str, &str) -> String,
    /// The URLs of the stored files, according to the database.
    pub list_uploads: fn(&Client) -> Result<Vec<String>, String>,
}

pub const GITEA: RealApp = RealApp {
    name: "gitea",
    database_image: "filebox-db",
    data_directories: &["data/gitea", "data/postgres"],
    welcome_path: "/owner/notes/raw/branch/main/README.md",
    upload_request: gitea_upload_request,
    list_uploads: list_gitea_uploads,
};

pub const WORDPRESS: RealApp = RealApp {
    name: "wordpress",
    database_image: "mariadb",
    data_directories: &[],
    welcome_path: "/?rest_route=/",
    upload_request: wordpress_upload_request,
    list_uploads: list_wordpress_uploads,
};

#[derive(Deserialize)]
struct GiteaAttachment {
    browser_download_url: String,
}

#[derive(Deserialize)]
struct WordPressMedia {
    source_url: String,
}

fn gitea_upload_request(host: &str, name: &str, content: &str) -> String {
    let disposition = format!(r#"Content-Disposition: form-data; name="attachment"; filename="{name}.txt""#);
    let body = format!("--part\r\n{disposition}\r\n\r\n{content}\r\n--part--\r\n");

    post(host, GITEA_ATTACHMENTS, "Content-Type: multipart/form-data; boundary=part", &body)
}

fn wordpress_upload_request(host: &str, name: &str, content: &str) -> String {
    let headers = format!("Content-Type: text/plain\r\nContent-Disposition: attachment; filename={name}.txt");
    post(host, WORDPRESS_MEDIA, &headers, content)
}

fn post(host: &str, path: &str, headers: &str, body: &str) -> String {
    format!(
        "POST {path} HTTP/1.1\r\nHost: {host}\r\n{AUTHORIZATION}\r\n{headers}\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    )
}

fn list_gitea_uploads(client: &Client) -> Result<Vec<String>, String> {
    let attachments: Vec<GiteaAttachment> = client.get_json(GITEA_ATTACHMENTS)?;
    Ok(attachments.into_iter().map(|attachment| attachment.browser_download_url).collect())
}

fn list_wordpress_uploads(client: &Client) -> Result<Vec<String>, String> {
    let query = format!("_fields=source_url&orderby=id&order=asc&per_page={WORDPRESS_PAGE_SIZE}");

    let mut urls = Vec::new();
    loop {
        let page: Vec<WordPressMedia> = client.get_json(&format!("{WORDPRESS_MEDIA}&{query}&offset={}", urls.len()))?;
        let is_last = page.len() < WORDPRESS_PAGE_SIZE;
        urls.extend(page.into_iter().map(|media| media.source_url));
        if is_last {
            return Ok(urls);
        }
    }
}
