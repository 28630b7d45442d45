// The driver of grpc-js, which uses Node's nghttp2. __init__.py describes the commands.
const readline = require("node:readline");
const grpc = require("@grpc/grpc-js");

const calls = new Map();
const unchanged = (bytes) => bytes;
let client;

const commands = {
  connect(address) {
    client?.close();
    // Otherwise a new client may take over the connection of the previous one.
    const options = { "grpc.use_local_subchannel_pool": 1 };
    client = new grpc.Client(address, grpc.credentials.createInsecure(), options);
  },
  start(call) {
    const [id, path, encoded] = call.split(",");
    const report = (error, response) => {
      calls.delete(id);
      const result = error ? Buffer.from(error.details) : response;
      console.log(`${id} ${error?.code ?? 0} ${result.toString("base64")}`);
    };
    const request = Buffer.from(encoded, "base64");
    calls.set(id, client.makeUnaryRequest(path, unchanged, unchanged, request, report));
  },
  cancel(id) {
    calls.get(id)?.cancel();
  },
};

readline.createInterface({ input: process.stdin }).on("line", (line) => {
  const [command, ...rest] = line.split(" ");
  rest.forEach(commands[command]);
});
