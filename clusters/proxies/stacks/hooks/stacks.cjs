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
  const newTrace = { kind, cause: traces.get(executionAsyncResource()) };
  const limit = Error.stackTraceLimit;
  Error.stackTraceLimit = 50;
  Error.captureStackTrace(newTrace);
  Error.stackTraceLimit = limit;
  return newTrace;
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
      const writeTrace = Object.assign(trace("socket"), { offset: this.bytesWritten });
      writes.set(this, [writeTrace, ...(writes.get(this) || []).slice(0, 200)]);
      traces.set(this._handle, writeTrace); // the reply to a login or a PREPARE causes the next write
    }
    return write.apply(this, parts);
  };
}

function framesOf({ stack }) {
  return [...String(stack).matchAll(FRAME)]
    .map(([, name, isUrl, file, line]) => [isUrl ? decodeURIComponent(file) : file, line, name || ""])
    .filter(([file]) => file !== __filename);
}

// Returns the frames up to the user's code, or null if they may be those of another statement.
// A promise continues the code that awaited it. But a callback may drain a queue, so it stands for only one statement.
function sender(write) {
  const frames = [];
  let isAwaited = false;
  let isAfterReply = false;
  for (let step = write, count = 0; step && count < 100; step = step.cause, count++) {
    isAwaited = isAwaited || step.kind === "PROMISE";
    if (!isAwaited) {
      if (step.isUsed && step !== write) return null;
      step.isUsed = true;
      isAfterReply = isAfterReply || (step.kind === "socket" && step !== write);
    }
    frames.push(...framesOf(step));
    const userIndex = frames.findIndex(([file]) => !file.includes("/node_modules/"));
    if (userIndex < 0) continue;
    // A frame is [file, line, name]. This is the name of the library's function that the user's code has called.
    const calledName = userIndex > 0 ? frames[userIndex - 1][2] : "";
    const isRelease = /release/i.test(calledName);
    const isQuery = /query|exec|request/i.test(calledName);
    return isRelease || (isAfterReply && !isQuery) ? null : frames;
  }
  return frames;
}

function answer(question) {
  if (!isTracing) begin();
  const [, , port, sentBytes] = String(question).split(" ").map(Number);
  const socket = [...writes.keys()].find((each) => !each.destroyed && each.localPort === port);
  const frames = sender(socket && writes.get(socket).find((write) => write.offset < sentBytes));
  return frames ? [...new Set(frames.map((frame) => frame.join("\t")))].join("\n") : "ambiguous";
}

if (require("worker_threads").isMainThread) {
  const serve = (caller) => caller.on("error", () => {}).once("data", (question) => caller.end(answer(question)));
  const path = `\0crosswind-stacks-${process.pid}`.padEnd(108, "-");
  net.createServer(serve).on("error", () => {}).listen({ path, exclusive: true }).unref();
}
