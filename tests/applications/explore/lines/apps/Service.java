import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.concurrent.Executors;

public class Service {
    static int create() {
        var url = "jdbc:postgresql://" + System.getenv("DB") + "/postgres?user=postgres&sslmode=disable";
        try (var db = DriverManager.getConnection(url); var sql = db.createStatement()) {
            if (sql.executeQuery("SELECT 1 FROM names WHERE name = 'hunter'").next()) { // CHECK
                return 409;
            }
            sql.execute("INSERT INTO names (name) VALUES ('hunter')"); // WRITE
            return 201;
        } catch (SQLException error) {
            return 500;
        }
    }

    public static void main(String[] words) throws Exception {
        var address = new InetSocketAddress(System.getenv("HOST"), Integer.parseInt(System.getenv("PORT")));
        var server = HttpServer.create(address, 0);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/", request -> request.sendResponseHeaders(create(), -1));
        server.start();
    }
}
