<?php
// Symfony Messenger, with a sender and a consumer of one group at each of REDIS_A and REDIS_B.

require 'Symfony/Component/Messenger/Bridge/Redis/autoload.php';

use Symfony\Component\Messenger\Bridge\Redis\Transport\Connection;
use Symfony\Component\Messenger\Bridge\Redis\Transport\RedisTransport;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Stamp\DelayStamp;

$transports = [];
foreach (['REDIS_A', 'REDIS_B'] as $name) {
    $url = 'redis://' . getenv($name) . "/messages/workers/$name?delete_after_ack=true";
    $transports[] = new RedisTransport(Connection::fromDsn($url));
}

$transports[0]->send(new Envelope((object) ['number' => 100], [new DelayStamp(1000)]));
foreach (range(0, 99) as $number) {
    $transports[$number % 2]->send(new Envelope((object) ['number' => $number]));
}

$received = [];
for ($turn = 1, $deadline = time() + 60; count($received) < 101 && time() < $deadline; $turn++) {
    foreach ($transports[$turn % 2]->get() as $envelope) {
        $received[] = $envelope->getMessage()->number;
        $transports[$turn % 2]->ack($envelope);
    }
}
// The delayed message is sent first, and joins the stream behind the others.
if ($received !== range(0, 100) || $transports[0]->get() || $transports[1]->get()) {
    throw new Exception('the consumers got ' . json_encode($received));
}
echo "Symfony Messenger delivers each message once, in order\n";
