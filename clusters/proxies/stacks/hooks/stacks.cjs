// Tells Crosswind which code has written a given byte to a socket.
// Waiting code has no stack in Node. So each write, promise and callback keeps a trace: the stack that made it, and the
// trace of what was running then. That is slow, and begins only with the first question.
const { createHook, executionAsyncResource } = require("async_hooks");
const net = require("net");

const FOLLOWED = /^(PROMISE|TickObject|Immediate|Microtask|TCPCONNECTWRAP|GETADDRINFOREQWRAP)$/;
const FRAME = /^ +at (?:async )?(?:(.*?) \()?(file:\/\/)?(\/.*):(\d+):\d+\)?$/gm;
const traces = new WeakMap();
const writes = new Map();
let isTracing = false;

function trace(kind) {
  const made = { kind, cause: traces.get(executionAsyncResource()) };
  const limit = Error.stackTraceLimit;
  Error.stackTraceLimit = 50;
  Error.captureStackTrace(made);
  Error.stackTraceLimit = limit;
  return made;
}

function begin() {
  isTracing = true;
  createHook({
    init(id, kind, trigger, resource) {
      if (FOLLOWED.test(kind)) traces.set(resource, trace(kind));
      // A server may speak first, as MySQL does.
      else if (kind === "TCPWRAP") traces.set(resource, trace("socket"));
    },
  }).enable();
  const write = net.Socket.prototype.write;
  net.Socket.prototype.write = function (...parts) {
    if (this._handle && !this.server) {
      const made = Object.assign(trace("socket"), { offset: this.bytesWritten });
      writes.set(this, [made, ...(writes.get(this) || []).slice(0, 200)]);
      traces.set(this._handle, made); // the reply to a login or a PREPARE causes the next write
    }
    return write.apply(this, parts);
  };
}

function framesOf(made) {
  return [...String(made.stack).matchAll(FRAME)]
    .map(([, name, isUrl, file, line]) => [isUrl ? decodeURIComponent(file) : file, line, name || ""])
    .filter(([file]) => file !== __filename);
}

// Returns the frames up to the user's code, or null if they may be those of another statement.
// A promise continues the code that awaited it. But a callback may drain a queue, so it stands for only one statement.
function sender(write) {
  const frames = [];
  let isAwaited = false, isAfterReply = false;
  for (let made = write, count = 0; made && count < 100; made = made.cause, count++) {
    isAwaited = isAwaited || made.kind === "PROMISE";
    if (!isAwaited) {
      if (made.isUsed && made !== write) return null;
      made.isUsed = true;
      isAfterReply = isAfterReply || (made.kind === "socket" && made !== write);
    }
    frames.push(...framesOf(made));
    const own = frames.findIndex(([file]) => !file.includes("/node_modules/"));
    if (own < 0) continue;
    const called = own ? frames[own - 1][2] : "";
    return /release/i.test(called) || (isAfterReply && !/query|exec|request/i.test(called)) ? null : frames;
  }
  return frames;
}

function answer(question) {
  if (!isTracing) begin();
  const [, , port, sent] = String(question).split(" ").map(Number);
  const socket = [...writes.keys()].find((it) => !it.destroyed && it.localPort === port);
  const frames = sender(socket && writes.get(socket).find((it) => it.offset < sent));
  return frames ? [...new Set(frames.map((it) => it.join("\t")))].join("\n") : "ambiguous";
}

if (require("worker_threads").isMainThread) {
  const serve = (caller) => caller.on("error", () => {}).once("data", (question) => caller.end(answer(question)));
  const path = `\0crosswind-stacks-${process.pid}`.padEnd(108, "-");
  net.createServer(serve).on("error", () => {}).listen({ path, exclusive: true }).unref();
}
