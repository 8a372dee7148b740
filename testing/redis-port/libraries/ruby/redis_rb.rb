# redis-rb has no lock of its own. This is the usual one: SET NX, and scripts that compare the value first.
require "redis"
require "securerandom"

class Driver
  EXTEND = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('PEXPIRE', KEYS[1], ARGV[2]) or 0".freeze
  RELEASE = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0".freeze

  def initialize
    addresses = ENV.fetch("REDIS_ADDRESSES").split(",").map { |address| %i[host port].zip(address.split(":")).to_h }
    master, password = ENV.fetch("REDIS_MASTER"), ENV.fetch("REDIS_PASSWORD")
    @redis = if master.empty?
      Redis.new(**addresses.first, password: password)
    else
      Redis.new(url: "redis://#{master}", sentinels: addresses, password: password)
    end
  end

  def acquire(milliseconds, name)
    value = SecureRandom.hex
    return "held" unless @redis.set(name, value, nx: true, px: Integer(milliseconds))

    @name, @value = name, value
    "granted"
  end

  def extend(milliseconds)
    @redis.eval(EXTEND, [@name], [@value, milliseconds]) == 1 ? "extended" : "lost"
  end

  def release
    @redis.eval(RELEASE, [@name], [@value]) == 1 ? "released" : "lost"
  end

  def example
    return "held" unless acquire(30_000, "example") == "granted"

    puts "working"
    $stdin.gets
    extend(30_000) == "extended" && release == "released" ? "done" : "lost"
  end
end

$stdout.sync = true
driver = Driver.new
$stdin.each_line do |line|
  puts driver.public_send(*line.split)
rescue Redis::BaseError => e
  puts "error #{e.class} #{e.message}"
end
