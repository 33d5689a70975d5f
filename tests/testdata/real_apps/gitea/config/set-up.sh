# Creates a user, a repository with a commit, and the issue that gets the uploads.
set -eu

post() {
    wget -qO- --header 'Content-Type: application/json' --post-data "$2" "http://owner:opensesame@127.0.0.1:8080/api/v1/$1"
}

gitea admin user create --username owner --password opensesame --email owner@example.test --must-change-password=false
post user/repos '{"name": "notes", "auto_init": true, "readme": "Default", "description": "welcome"}'
post repos/owner/notes/issues '{"title": "uploads"}'
