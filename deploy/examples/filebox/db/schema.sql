CREATE EXTENSION amcheck;

CREATE TABLE documents (
    name text PRIMARY KEY,
    sha256 text NOT NULL, -- of the content, and the name of its file
    words integer,        -- NULL until the worker has counted them
    created timestamptz NOT NULL DEFAULT now()
);

CREATE INDEX documents_newest ON documents (created);
CREATE INDEX documents_pending ON documents (name) WHERE words IS NULL;
