<?php
// Laravel's queue takes a job of 5 MB, in the database that REDIS_URL names.

require 'Illuminate/Queue/autoload.php';

use Illuminate\Container\Container;
use Illuminate\Queue\RedisQueue;
use Illuminate\Redis\RedisManager;

const JOB_BYTES = 5_000_000;

$redis = new RedisManager(null, 'phpredis', ['default' => ['url' => getenv('REDIS_URL')]]);
$queue = new RedisQueue($redis, 'large');
$queue->setContainer(new Container());
$report = bin2hex(random_bytes(JOB_BYTES / 2));

// Laravel ignores the errors of its scripts.
$expect = function (string $step, array $actual, array $expected) use ($redis) {
    $error = $redis->client()->getLastError();
    if ($error !== null || $actual !== $expected) {
        throw new Exception(json_encode(compact('step', 'error', 'actual', 'expected')));
    }
};
$describe = fn ($job) => [$job?->attempts(), md5($job?->payload()['data'][0] ?? ''), $queue->size()];

$queue->push('Report', [$report]);
$expect('push', [$queue->size()], [1]);
// A job that is reserved or delayed is a member of a sorted set.
$job = $queue->pop();
$expect('pop', $describe($job), [1, md5($report), 1]);
$job->release();
$job = $queue->pop();
$expect('pop after release', $describe($job), [2, md5($report), 1]);
$job->delete();
$expect('delete', [$queue->size()], [0]);
printf("Laravel pushes, pops, releases and deletes a job of %d bytes\n", JOB_BYTES);
