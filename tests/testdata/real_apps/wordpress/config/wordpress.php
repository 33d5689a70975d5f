<?php
define('DB_HOST', 'db');
define('DB_PASSWORD', getenv('MYSQL_PWD'));
define('WP_CONTENT_DIR', '/data');
define('WP_HOME', 'http://localhost');
define('WP_SITEURL', 'http://localhost');
// Allows application passwords without HTTPS.
define('WP_ENVIRONMENT_TYPE', 'local');

define('AUTOMATIC_UPDATER_DISABLED', true);
define('DISABLE_WP_CRON', true);
define('WP_HTTP_BLOCK_EXTERNAL', true);
