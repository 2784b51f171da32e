<?php
// PDO with mysqlnd. run.sh has the contract.

$options = [PDO::ATTR_ERRMODE => PDO::ERRMODE_EXCEPTION, PDO::ATTR_EMULATE_PREPARES => !getenv('PREPARED')];
if (getenv('TLS')) {
    $options[PDO::MYSQL_ATTR_SSL_CA] = 'cacert.pem';
}
$dsn = 'mysql:host=127.0.0.1;dbname=shop;charset=utf8mb4;port=' . getenv('PORT');
$db = new PDO($dsn, getenv('ACCOUNT'), getenv('MYSQL_PWD'), $options);
$client = getenv('CLIENT');
$db->exec("SET @client = $client");
[$insert, $update, $select] = array_map(fn($name) => $db->prepare(getenv($name)), ['INSERT', 'UPDATE', 'SELECT']);
for ($n = 1; !file_exists('stop'); $n++) {
    $db->beginTransaction();
    $insert->execute([$n]);
    $update->execute([$client]);
    $db->commit();
    usleep(getenv('PAUSE_MS') * 1000);
    $select->execute([$client]);
    echo 'round ' . implode(' ', $select->fetchAll(PDO::FETCH_NUM)[0]) . "\n";
}
