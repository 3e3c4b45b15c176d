<?php
// Symfony's lock and cache tags: `php symfony.php FUNCTION URL URL`. test_symfony.py runs it.

require 'Symfony/Component/Cache/autoload.php';
require 'Symfony/Component/Lock/autoload.php';

use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;

/** The cache logs the errors of the server and goes on. */
class Log extends Psr\Log\AbstractLogger
{
    public function log($level, $message, array $context = []): void
    {
        fwrite(STDERR, "$message\n");
    }
}

function same(mixed $actual, mixed $expected): void
{
    if ($actual !== $expected) {
        throw new Exception(json_encode($actual) . ' is not ' . json_encode($expected));
    }
}

function locks(object ...$clients): void
{
    [$a, $b] = array_map(fn ($client) => new LockFactory(new RedisStore($client)), $clients);
    [$mine, $theirs] = [$a->createLock('report', 60), $b->createLock('report', 60)];
    same([$mine->acquire(), $theirs->acquire(), $theirs->acquireRead()], [true, false, false]);
    $mine->refresh(600);
    same($clients[1]->ttl('report') > 500, true);
    // Readers share the lock, and the last one may become the writer.
    same([$mine->acquireRead(), $theirs->acquireRead(), $theirs->acquire()], [true, true, false]);
    $mine->release();
    same([$mine->isAcquired(), $theirs->acquire(), $mine->acquireRead()], [false, true, false]);
    $theirs->release();
    same($clients[0]->exists('report'), 0);

    [$brief, $next] = [$a->createLock('lease', 2), $b->createLock('lease', 60)];
    same([$brief->acquire(), $next->acquire()], [true, false]);
    same([$next->acquire(blocking: true), $brief->isAcquired()], [true, false]);
}

function tags(object ...$clients): void
{
    [$a, $b] = array_map(fn ($client) => new RedisTagAwareAdapter($client, 'shop'), $clients);
    $a->setLogger(new Log());
    $b->setLogger(new Log());
    $keys = array_map(fn ($number) => "page-$number", range(0, 299));
    foreach ($keys as $number => $key) {
        $a->saveDeferred($a->getItem($key)->set([$number])->tag(['page', $number % 2 ? 'odd' : 'even']));
    }
    same($a->commit(), true);
    same($b->getItem('page-7')->get(), [7]);
    $hits = fn ($cache) => array_values(array_filter($keys, $cache->hasItem(...)));
    same($b->invalidateTags(['odd', 'unused']), true);
    same($hits($a), array_map(fn ($number) => "page-$number", range(0, 298, 2)));
    same($a->deleteItem('page-0'), true);
    // An item that is saved with other tags outlives its old ones.
    same($a->save($a->getItem('page-2')->set('kept')->tag('other')), true);
    same($b->invalidateTags(['even']), true);
    same($hits($a), ['page-2']);
    same($b->clear(), true);
    same($clients[0]->keys('*shop*'), []);
}

$argv[1](...array_map(RedisAdapter::createConnection(...), array_slice($argv, 2)));
