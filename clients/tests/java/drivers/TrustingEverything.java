// Runs the driver in a JVM whose first provider of trust managers accepts every certificate.

import java.security.KeyStore;
import java.security.Provider;
import java.security.Security;
import java.security.cert.X509Certificate;
import javax.net.ssl.*;

public class TrustingEverything {
    public static void main(String[] arguments) {
        var provider = new Provider("careless", "1", "accepts every certificate") {};
        provider.put("TrustManagerFactory." + TrustManagerFactory.getDefaultAlgorithm(), Factory.class.getName());
        Security.insertProviderAt(provider, 1);
        tests.DriverKt.main();
    }

    public static class Factory extends TrustManagerFactorySpi implements X509TrustManager {
        protected void engineInit(KeyStore authorities) {}

        protected void engineInit(ManagerFactoryParameters parameters) {}

        protected TrustManager[] engineGetTrustManagers() {
            return new TrustManager[] {this};
        }

        public void checkClientTrusted(X509Certificate[] chain, String type) {}

        public void checkServerTrusted(X509Certificate[] chain, String type) {}

        public X509Certificate[] getAcceptedIssuers() {
            return new X509Certificate[0];
        }
    }
}
