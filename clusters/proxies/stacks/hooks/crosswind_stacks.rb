# Tells Crosswind the stack of a thread, in Ruby 3.1 or later. It loads no gem, since Bundler chooses their versions.
require "socket"

module CrosswindStacks
  def self.listen
    server = UNIXServer.new("\0crosswind-stacks-#{Process.pid}".ljust(108, "-"))
    Thread.new { loop { answer(server.accept) } }.thread_variable_set(:fork_safe, true)
  rescue StandardError
    nil
  end

  def self.answer(client)
    id = client.gets.to_i
    # After a fork, the main thread may still report its parent's id.
    thread = id == Process.pid ? Thread.main : Thread.list.find { |each| each.native_thread_id == id }
    frames = thread&.backtrace_locations || []
    # A method written in C has its caller's line. The last frame with that line has the caller's name too.
    frames.chunk { |frame| [frame.absolute_path || frame.path, frame.lineno] }.each do |location, group|
      client.puts [*location, group.last.base_label].join("\t")
    end
  rescue StandardError
    nil
  ensure
    client.close
  end

  def _fork
    super.tap { |pid| CrosswindStacks.listen if pid.zero? }
  end
end

Process.singleton_class.prepend(CrosswindStacks)
CrosswindStacks.listen
