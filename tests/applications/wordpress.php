<?php
// Drives WordPress through its own functions and REST API. tests/cases/applications/application.rs describes the arguments.

[, $folder, $port, $step, $fixes] = $argv;
define('ABSPATH', "$folder/usr/share/wordpress/");
define('DB_HOST', "127.0.0.1:$port");
const DB_NAME = 'wordpress', DB_USER = 'app', DB_PASSWORD = 'app', DB_CHARSET = 'utf8';
define('DB_COLLATE', str_contains($fixes, 'a value that the target knows') ? 'utf8mb4_0900_ai_ci' : '');
const WP_SITEURL = 'http://blog.test', WP_HTTP_BLOCK_EXTERNAL = true, DISABLE_WP_CRON = true;
define('WP_INSTALLING', in_array($step, ['install', 'upgrade']));
$_SERVER += ['HTTP_HOST' => 'blog.test', 'SERVER_NAME' => 'blog.test', 'REQUEST_URI' => '/', 'REMOTE_ADDR' => '127.0.0.1'];
$table_prefix = 'wp_';
function wp_mail() { return true; }
require ABSPATH . 'wp-settings.php';
require ABSPATH . 'wp-admin/includes/upgrade.php';
// The table of a plugin, with a string as its primary key.
$wpdb->tables[] = 'subscribers';

function ok($result) {
    return is_wp_error($result) ? throw new Exception($result->get_error_code()) : $result;
}

function rest($method, $path, $parameters = []) {
    $request = new WP_REST_Request($method, "/wp/v2/$path");
    $request->set_query_params($parameters);
    $response = rest_do_request($request);
    return ok($response->as_error() ?? $response->get_data());
}

function posts($arguments) {
    $query = new WP_Query($arguments);
    return [$query->found_posts, array_column($query->posts, 'post_title')];
}

function write_posts($numbers) {
    foreach ($numbers as $n) {
        $topic = ['Café', 'CAFE', 'Zürich', 'apple'][$n % 4];
        $date = gmdate('Y-m-d H:i:s', 1600000000 + $n * 400000);
        $id = ok(wp_insert_post([
            'post_title' => "$topic $n", 'post_content' => "It's about \"$topic\";\n\n# part $n", 'post_date' => $date,
            'post_status' => 'publish', 'post_author' => 2, 'tags_input' => [$topic], 'meta_input' => ['price' => $n],
        ], true));
        wp_insert_comment(['comment_post_ID' => $id, 'comment_content' => "More $topic", 'comment_date' => $date]);
    }
}

if ($step == 'install') {
    // Debian has one release of WordPress. These are the charset and the version number of a database of 4.1, which makes
    // wp_upgrade() run every later step.
    [$wpdb->charset, $wpdb->collate] = ['utf8', 'utf8_general_ci'];
    wp_install('Blog', 'admin', 'admin@blog.test', false, '', 'secret');
    ok(wp_insert_user(['user_login' => 'alice', 'user_pass' => 'secret', 'user_email' => 'alice@blog.test', 'role' => 'editor']));
    write_posts(range(1, 20));
    dbDelta("CREATE TABLE wp_subscribers (\nemail varchar(100) NOT NULL,\nPRIMARY KEY  (email)\n) {$wpdb->get_charset_collate()}");
    $wpdb->insert('wp_subscribers', ['email' => 'alice@blog.test']);
    update_option('db_version', 30133);
    exit;
}
if ($step == 'upgrade') {
    wp_upgrade();
    // It skips the conversion on servers that call the charset utf8mb3.
    foreach ($wpdb->tables() as $table) $wpdb->query("ALTER TABLE $table CONVERT TO CHARACTER SET utf8mb4 COLLATE $wpdb->collate");
    write_posts(range(21, 40));
    exit;
}

if (str_contains($fixes, 'Remove SQL_CALC_FOUND_ROWS')) {
    // Queries for posts, users and comments all pass this filter.
    add_filter('query', function ($sql) {
        static $unlimited;
        if ($sql == 'SELECT FOUND_ROWS()') return "SELECT COUNT(*) FROM ($unlimited) AS found";
        $sql = preg_replace('/^\s*SELECT\s+SQL_CALC_FOUND_ROWS/', 'SELECT', $sql, 1, $is_counted);
        if ($is_counted) $unlimited = preg_replace('/LIMIT [\d,\s]+$/', '', $sql);
        return $sql;
    });
}

$actions = [
    'front page' => fn() => posts(['paged' => 1]),
    'search' => fn() => posts(['s' => 'cafe']),
    'tag page' => fn() => posts(['tag' => 'apple']),
    'single post' => fn() => posts(['name' => 'apple-3']),
    'link suggestions' => fn() => array_column(get_posts(['s' => 'cafe', 'orderby' => 'title']), 'post_title'),
    'custom field' => fn() => array_column(get_posts(['meta_key' => 'price', 'orderby' => 'meta_value_num']), 'post_title'),
    'archives' => fn() => wp_get_archives(['echo' => false, 'show_post_count' => true]),
    'tag cloud' => fn() => array_column(rest('GET', 'tags'), 'count', 'name'),
    'comments' => fn() => array_column(get_comments(['search' => 'zurich']), 'comment_date'),
    'dashboard' => fn() => [wp_count_posts(), wp_count_comments(), count_users()],
    'user list' => fn() => array_column(rest('GET', 'users'), 'name'),
    'log in' => fn() => ok(wp_authenticate('ALICE', 'secret'))->ID,
    'taken address' => fn() => email_exists('Alice@Blog.test'),
    'subscriber' => fn() => $wpdb->get_col("SELECT email FROM wp_subscribers WHERE email = 'ALICE@blog.test'"),
    'register' => fn() => wp_delete_user(ok(wp_create_user('bob', 'secret', 'bob@blog.test'))),
    'publish' => function () {
        $id = rest('POST', 'posts', ['title' => 'Draft', 'content' => 'Soon'])['id'];
        rest('POST', "posts/$id", ['title' => 'News 🎉', 'status' => 'publish']);
        rest('POST', 'comments', ['post' => $id, 'content' => 'First']);
        return rest('DELETE', "posts/$id", ['force' => true])['previous']['title']['raw'];
    },
    'expire transients' => function () {
        set_transient('weather', 'rain', -10);
        delete_expired_transients(true);
        wp_cache_flush();
        return get_option('_transient_weather');
    },
];
if ($step == 'page') {
    $pages = array_slice($actions, 0, 4);
    exit(json_encode($pages[array_rand($pages)]()));
}
$outcomes = [];
wp_set_current_user(1);
$wpdb->suppress_errors();
foreach ($actions as $name => $action) {
    wp_cache_flush();
    $EZSQL_ERROR = [];
    $wpdb->query("SET @action = '$name'");
    if ($step == 'try') $wpdb->query('BEGIN');
    try {
        $outcomes[$name] = json_encode($action(), JSON_UNESCAPED_UNICODE);
    } catch (Throwable $error) {
        $outcomes[$name] = "error: {$error->getMessage()}";
    }
    // WordPress continues after a failed statement.
    if ($EZSQL_ERROR) $outcomes[$name] = "error: {$EZSQL_ERROR[0]['error_str']}";
    if ($step == 'try') $wpdb->query('ROLLBACK');
}
echo json_encode($outcomes);
