# Sidekiq, which reads REDIS_URL itself. See ../test_queues.py.

require "json"
require "sidekiq"
require "sidekiq/api"

Sidekiq.configure_server do |config|
  (config.respond_to?(:options) ? config.options : config)[:poll_interval_average] = 0.2
end

class Task
  include Sidekiq::Worker
  sidekiq_options retry: 1
  # Sidekiq adds up to 9 s.
  sidekiq_retry_in { 1 }

  def perform(name)
    journal = File.join(ENV.fetch("JOURNAL"), name)
    is_first = !File.exist?(journal)
    File.write(journal, "#{Process.pid} #{Time.now.to_f}\n", mode: "a")
    raise "planned failure" if name == "broken" || (name == "flaky" && is_first)

    sleep 60 if name == "stuck" && is_first
    # Sidekiq keeps no results.
    Sidekiq.redis { |redis| redis.set("result:#{jid}", name.upcase) }
  end
end

module Producer
  def self.enqueue(name, delay) = Task.perform_in(delay, name)

  def self.outcome(id)
    loop do
      result = Sidekiq.redis { |redis| redis.get("result:#{id}") }
      return result if result
      return "failed" if Sidekiq::DeadSet.new.find_job(id)

      sleep 0.02
    end
  end

  def self.counts
    stats = Sidekiq::Stats.new
    %w[enqueued scheduled_size retry_size dead_size].to_h { [_1, stats.send(_1)] }.reject { _2.zero? }
  end
end

unless Sidekiq.server?
  $stdout.sync = true
  $stdin.each_line { |line| puts Producer.public_send(*JSON.parse(line)).to_json }
end
