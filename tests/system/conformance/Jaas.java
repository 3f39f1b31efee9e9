import java.io.File;
import java.nio.charset.StandardCharsets;
import java.security.URIParameter;
import java.util.HexFormat;
import javax.security.auth.login.Configuration;

/** Jaas FILE...: prints a line for each file, with bob's password in the section Server in hexadecimal, or "none". */
public class Jaas {
    public static void main(String[] files) {
        for (String file : files) {
            try {
                var configuration = Configuration.getInstance("JavaLoginConfig", new URIParameter(new File(file).toURI()));
                var password = (String) configuration.getAppConfigurationEntry("Server")[0].getOptions().get("user_bob");
                System.out.println(HexFormat.of().formatHex(password.getBytes(StandardCharsets.UTF_8)));
            } catch (Exception refused) {
                System.out.println("none");
            }
        }
    }
}
