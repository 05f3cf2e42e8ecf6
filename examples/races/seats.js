// A booking service on Redis, for Node.js without any package. `POST /SEAT` answers "booked" or "taken".
const http = require("node:http");
const net = require("node:net");

const [redisHost, redisPort] = process.env.REDIS.split(":");

// Sends one command, and resolves to the first line of its reply.
function redis(...words) {
  const parts = words.map((word) => `$${Buffer.byteLength(word)}\r\n${word}\r\n`);
  return new Promise((resolve, reject) => {
    let reply = "";
    const socket = net.connect(Number(redisPort), redisHost).on("error", reject).on("close", reject);
    socket.write(`*${words.length}\r\n${parts.join("")}`);
    socket.on("data", (data) => {
      reply += data;
      if (!reply.includes("\r\n")) return;
      socket.end();
      resolve(reply.split("\r\n")[0]);
    });
  });
}

async function book(seat) {
  if ((await redis("EXISTS", seat)) === ":1") return false;
  const onlyIfFree = process.env.ATOMIC === "True" ? ["NX"] : [];
  return (await redis("SET", seat, "booked", ...onlyIfFree)) === "+OK";
}

http
  .createServer(async (request, response) => response.end((await book(request.url)) ? "booked" : "taken"))
  .listen(Number(process.env.PORT), process.env.HOST);
