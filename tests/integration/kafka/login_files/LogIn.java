import java.util.List;
import java.util.Map;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.NameCallback;
import javax.security.auth.callback.PasswordCallback;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.utils.Utils;

/** Logs in with each properties file, as Kafka's tools do, and prints one line for each. */
public class LogIn {
    public static void main(String[] files) {
        System.setProperty("java.security.auth.login.config", "jaas.conf");
        for (String file : files) {
            try (Admin admin = Admin.create(Utils.loadProps(file))) {
                admin.describeCluster().clusterId().get();
                System.out.println(file + ": logged in");
            } catch (Exception error) {
                Throwable cause = error;
                while (cause.getCause() != null) cause = cause.getCause();
                System.out.println(file + ": " + cause);
            }
        }
    }

    /** A team's own plugin, which takes the password from somewhere else than the file. */
    public static class Vault implements AuthenticateCallbackHandler {
        public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) {}

        public void handle(Callback[] callbacks) {
            for (Callback callback : callbacks) {
                if (callback instanceof NameCallback) ((NameCallback) callback).setName("link");
                if (callback instanceof PasswordCallback) ((PasswordCallback) callback).setPassword("hunter2".toCharArray());
            }
        }

        public void close() {}
    }
}
