<?php
$settings = [
    'DB_HOST' => getenv('DB'), 'DB_NAME' => 'test', 'DB_USER' => 'root', 'DB_PASSWORD' => '',
    'WP_HOME' => getenv('URL'), 'WP_SITEURL' => getenv('URL'), 'DISABLE_WP_CRON' => true,
];
foreach ($settings as $name => $value) define($name, $value);
$table_prefix = 'wp_';

// The site sends no mail, and calls no server.
function wp_mail() { return true; }
require_once ABSPATH . 'wp-includes/plugin.php';
add_filter('pre_http_request', fn() => new WP_Error('blocked'));

require_once ABSPATH . 'wp-settings.php';
