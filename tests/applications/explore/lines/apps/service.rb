require "sequel"
require "webrick"

DB = Sequel.postgres

def create
  return 409 unless DB[:names].where(name: "hunter").empty? # CHECK

  DB[:names].insert(name: "hunter") # WRITE
  201
end

server = WEBrick::HTTPServer.new(BindAddress: ENV["HOST"], Port: ENV["PORT"])
server.mount_proc("/") { |_, reply| reply.status = create }
server.start
