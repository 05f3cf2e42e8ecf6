import com.google.gson.Gson;
import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import redis.clients.jedis.Jedis;

/** A Crosswind client for Redis. One JVM serves all clients (`shared = True`), and each client has its own thread. */
public class RedisClient {
    private static final Gson JSON = new Gson();
    private static final int TIMEOUT_MS = 1500;

    private record Request(long id, long client, String f, JsonArray args) {
        String text(int index) {
            return args.get(index).getAsString();
        }
    }

    private final ExecutorService thread = Executors.newSingleThreadExecutor();
    private Jedis redis;

    /** Carries out one request. It never retries, because a write that is sent twice may happen twice. */
    private Object call(Request request) {
        switch (request.f()) {
            case "open":
                JsonObject node = request.args().get(0).getAsJsonObject();
                redis = new Jedis(node.get("host").getAsString(), node.get("port").getAsInt(), TIMEOUT_MS);
                redis.connect();
                return null;
            case "close":
                if (redis != null) { // A failed "open" is closed too.
                    redis.close();
                }
                return null;
            case "read":
                return redis.get(request.text(0));
            case "write":
                return redis.set(request.text(0), request.text(1));
            case "append":
                return redis.rpush(request.text(0), request.text(1));
            case "read_list":
                return redis.lrange(request.text(0), 0, -1);
            default:
                throw new IllegalArgumentException("unknown operation " + request.f());
        }
    }

    private void answer(Request request) {
        var reply = new JsonObject();
        reply.addProperty("id", request.id());
        try {
            reply.add("value", JSON.toJsonTree(call(request)));
            reply.addProperty("type", "ok");
        } catch (Exception error) {
            // Redis refuses commands while it loads its data. After any other error, the command may have happened.
            boolean wasRefused = String.valueOf(error.getMessage()).startsWith("LOADING");
            reply.addProperty("type", wasRefused ? "fail" : "info");
            reply.addProperty("error", error.toString());
        }
        System.out.println(reply); // This writes a whole line, even if several threads call it at once.
    }

    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in));
        var clients = new HashMap<Long, RedisClient>();
        System.out.println("{\"id\": 0}");

        for (String line = input.readLine(); line != null; line = input.readLine()) {
            Request request = JSON.fromJson(line, Request.class);
            RedisClient client = clients.computeIfAbsent(request.client(), number -> new RedisClient());
            client.thread.execute(() -> client.answer(request));
            if (request.f().equals("close")) {
                clients.remove(request.client());
                client.thread.shutdown();
            }
        }
        System.exit(0); // Crosswind has ended. The clients' threads must not keep the JVM alive.
    }
}
