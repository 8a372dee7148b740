package tenure;

import static java.nio.charset.StandardCharsets.UTF_8;
import static tenure.Arguments.require;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** Makes a TLS context from PEM files. */
final class Tls {
    /** The texts of the files. Each is null if its variable is not set. */
    record PemFiles(String ca, String chain, String key) {
        static final PemFiles NONE = new PemFiles(null, null, null);

        static PemFiles read(Settings settings) {
            return new PemFiles(settings.file("TENURE_CA"), settings.file("TENURE_CERT"), settings.file("TENURE_KEY"));
        }
    }

    private static final Map<String, String> SIGNATURES =
            Map.of("RSA", "SHA256withRSA", "EC", "SHA256withECDSA", "EdDSA", "EdDSA");

    private Tls() {}

    static SSLContext context(PemFiles files) {
        String ca = files.ca();
        String chain = files.chain();
        String key = files.key();
        require((chain == null) == (key == null), "TENURE_CERT and TENURE_KEY must be set together");
        try {
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(key == null ? identityOfJvm() : identity(chain, key), ca == null ? null : trust(ca), null);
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
        PrivateKey secret = keys.generatePrivate(encoded);
        require(
                isPair(secret, chain[0]),
                "the private key (TENURE_KEY) does not belong to the certificate (TENURE_CERT)");
        KeyStore store = emptyStore();
        store.setKeyEntry("client", secret, new char[0], chain);
        return keyManagers(store, new char[0]);
    }

    /** Only the JVM's default context reads these properties by itself. */
    private static KeyManager[] identityOfJvm() throws GeneralSecurityException, IOException {
        Path file = Path.of(System.getProperty("javax.net.ssl.keyStore", ""));
        char[] password =
                System.getProperty("javax.net.ssl.keyStorePassword", "").toCharArray();
        return Files.isRegularFile(file) ? keyManagers(KeyStore.getInstance(file.toFile(), password), password) : null;
    }

    private static KeyManager[] keyManagers(KeyStore store, char[] password) throws GeneralSecurityException {
        var factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        factory.init(store, password);
        return factory.getKeyManagers();
    }

    /** The two files are replaced one after the other. A key of a rare kind is not checked. */
    private static boolean isPair(PrivateKey key, Certificate certificate) throws GeneralSecurityException {
        if (!SIGNATURES.containsKey(key.getAlgorithm())) {
            return true;
        }
        Signature signature = Signature.getInstance(SIGNATURES.get(key.getAlgorithm()));
        signature.initSign(key);
        signature.update((byte) 0);
        byte[] signed = signature.sign();
        signature.initVerify(certificate.getPublicKey());
        signature.update((byte) 0);
        return signature.verify(signed);
    }

    private static Certificate[] certificates(String pem, String variable) throws GeneralSecurityException {
        require(pem.contains("-BEGIN CERTIFICATE-"), variable + " must be a file with a certificate in PEM format");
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
