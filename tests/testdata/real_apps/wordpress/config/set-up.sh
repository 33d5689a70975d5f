# Installs a site, and gives its owner a password for the REST API.
exec php <<'END'
<?php
define('WP_INSTALLING', true);
$_SERVER['HTTP_HOST'] = 'localhost';
// Replaces the mail to the owner.
function wp_new_blog_notification() {}

require '/usr/share/wordpress/wp-load.php';
require ABSPATH . 'wp-admin/includes/upgrade.php';
add_filter('pre_http_request', fn() => new WP_Error('offline'));

$site = wp_install('welcome', 'owner', 'owner@example.test', false);
add_filter('random_password', fn() => 'opensesame');
WP_Application_Passwords::create_new_application_password($site['user_id'], ['name' => 'test']);
END
