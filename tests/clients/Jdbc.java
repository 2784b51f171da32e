// Connector/J behind HikariCP. run.sh has the contract.

import static java.lang.System.getenv;

import com.zaxxer.hikari.HikariDataSource;
import java.io.File;

public class Jdbc {
    public static void main(String[] args) throws Exception {
        int client = Integer.parseInt(getenv("CLIENT"));
        try (var pool = new HikariDataSource()) {
            pool.setJdbcUrl("jdbc:mysql://127.0.0.1:" + getenv("PORT") + "/shop?cachePrepStmts=true"
                + "&useLocalSessionState=" + getenv("LOCAL_STATE")
                + "&useServerPrepStmts=" + !getenv("PREPARED").isEmpty()
                + "&sslMode=" + (getenv("TLS").isEmpty() ? "DISABLED&allowPublicKeyRetrieval=true" : "REQUIRED"));
            pool.setUsername(getenv("ACCOUNT"));
            pool.setPassword(getenv("MYSQL_PWD"));
            pool.setConnectionInitSql("SET @client = " + client);
            pool.setTransactionIsolation("TRANSACTION_READ_COMMITTED");
            pool.setMaximumPoolSize(2);
            // The pool replaces a connection whose ping is held for longer, which a loaded machine can cause.
            pool.setValidationTimeout(60_000);
            pool.setConnectionTimeout(90_000);
            // There, the first TLS handshake of a JVM can also take longer than a login may.
            pool.setInitializationFailTimeout(90_000);
            for (int n = 1; !new File("stop").exists(); n++) {
                // Borrowing both connections fills the pool before the first round.
                try (var spare = pool.getConnection();
                     var conn = pool.getConnection();
                     var insert = conn.prepareStatement(getenv("INSERT"));
                     var update = conn.prepareStatement(getenv("UPDATE"));
                     var select = conn.prepareStatement(getenv("SELECT"))) {
                    if (!spare.isValid(0)) throw new IllegalStateException("a ping has failed");
                    conn.setAutoCommit(false);
                    insert.setInt(1, n);
                    insert.executeUpdate();
                    update.setInt(1, client);
                    update.executeUpdate();
                    conn.commit();
                    Thread.sleep(Long.parseLong(getenv("PAUSE_MS")));
                    select.setInt(1, client);
                    var row = select.executeQuery();
                    row.next();
                    System.out.println("round " + row.getInt(1) + " " + row.getInt(2));
                }
            }
        }
    }
}
