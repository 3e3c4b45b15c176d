<?php
// Laravel moves a backlog of due jobs with one script, in the database that REDIS_URL names.

require 'Illuminate/Queue/autoload.php';

use Illuminate\Container\Container;
use Illuminate\Queue\RedisQueue;
use Illuminate\Redis\RedisManager;

const JOBS = 30_000;

$redis = new RedisManager(null, 'phpredis', ['default' => ['url' => getenv('REDIS_URL')]]);
$queue = new RedisQueue($redis);
$queue->setContainer(new Container());
// The payload adds about 220 bytes. Job 0 is due first.
foreach (array_chunk(range(0, JOBS - 1), 500) as $numbers) {
    $redis->transaction(function () use ($queue, $numbers) {
        foreach ($numbers as $number) {
            $queue->later($number ? -1 : -60, 'Mail', [$number, bin2hex(random_bytes(400))]);
        }
    });
}

$began = microtime(true);
$job = $queue->pop();
printf("Laravel moves %d due jobs, pop: %d ms\n", JOBS, 1000 * (microtime(true) - $began));

// Laravel ignores the errors of its scripts.
$actual = [
    'error' => $redis->client()->getLastError(),
    'job' => $job?->payload()['data'][0],
    'delayed' => $redis->zcard('queues:default:delayed'),
    'waiting' => $redis->llen('queues:default'),
    'reserved' => $redis->zcard('queues:default:reserved'),
];
if (array_values($actual) !== [null, 0, 0, JOBS - 1, 1]) {
    throw new Exception(json_encode($actual));
}
