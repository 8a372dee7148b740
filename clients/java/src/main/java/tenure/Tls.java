package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static tenure.Arguments.require;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** Makes a TLS context from PEM files. */
final class Tls {
    private Tls() {}

    static SSLContext context(Settings settings) {
        String ca = settings.file("TENURE_CA");
        String chain = settings.file("TENURE_CERT");
        String key = settings.file("TENURE_KEY");
        require((chain == null) == (key == null), "TENURE_CERT and TENURE_KEY must be set together");
        try {
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(key == null ? null : identity(chain, key), ca == null ? null : trust(ca), null);
            return context;
        } catch (GeneralSecurityException | IOException e) {
            throw new IllegalArgumentException("TENURE_CA, TENURE_CERT or TENURE_KEY is invalid: " + e.getMessage(), e);
        }
    }

    private static TrustManager[] trust(String pem) throws GeneralSecurityException, IOException {
        KeyStore store = emptyStore();
        for (Certificate certificate : certificates(pem, "TENURE_CA")) {
            store.setCertificateEntry("ca" + store.size(), certificate);
        }
        var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory.getTrustManagers();
    }

    private static KeyManager[] identity(String chainPem, String keyPem) throws GeneralSecurityException, IOException {
        Certificate[] chain = certificates(chainPem, "TENURE_CERT");
        Matcher key = Pattern.compile("-BEGIN PRIVATE KEY-+([^-]+)").matcher(keyPem);
        require(key.find(), "TENURE_KEY must be an unencrypted PKCS#8 key: convert it with openssl pkey");
        var encoded = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(key.group(1)));
        KeyFactory keys = KeyFactory.getInstance(chain[0].getPublicKey().getAlgorithm());
        KeyStore store = emptyStore();
        store.setKeyEntry("client", keys.generatePrivate(encoded), new char[0], chain);
        var factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        factory.init(store, new char[0]);
        return factory.getKeyManagers();
    }

    private static Certificate[] certificates(String pem, String variable) throws GeneralSecurityException {
        require(pem.contains("-BEGIN CERTIFICATE-"), variable + " has no certificate in PEM");
        var input = new ByteArrayInputStream(pem.getBytes(UTF_8));
        return CertificateFactory.getInstance("X.509")
                .generateCertificates(input)
                .toArray(new Certificate[0]);
    }

    private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
        KeyStore store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        return store;
    }
}
