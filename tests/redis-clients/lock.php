<?php
// A client of one Symfony lock at REDIS_URL. It reads names of methods, and prints their results.

require 'Symfony/Component/Cache/autoload.php';
require 'Symfony/Component/Lock/autoload.php';

use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;

// The key holds the client's token, so it outlives a broken connection.
$key = new Key('report');
// A new store first tests the server with a write, so it is kept while its connection works.
$factory = null;
while ($method = trim(fgets(STDIN))) {
    $factory ??= new LockFactory(new RedisStore(RedisAdapter::createConnection(getenv('REDIS_URL'))));
    try {
        echo json_encode($factory->createLockFromKey($key, 300, autoRelease: false)->$method()), "\n";
    } catch (Symfony\Component\Lock\Exception\LockAcquiringException) {
        $factory = null;
        echo "failed\n";
    }
}
