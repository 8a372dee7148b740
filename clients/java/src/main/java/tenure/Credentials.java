package tenure;

import javax.net.ssl.SSLContext;

/** The API key and the TLS context. A file that is missing or invalid when it is read again changes nothing. */
final class Credentials {
    private final Settings settings;
    private final boolean readsCertificates;
    private volatile String key;
    private volatile SSLContext tls;
    private volatile Tls.PemFiles files = Tls.PemFiles.NONE;

    /** A context that is not null replaces the files. */
    Credentials(Settings settings, SSLContext context) {
        this.settings = settings;
        key = settings.apiKey();
        tls = context;
        readsCertificates = context == null && settings.addresses().stream().anyMatch(Address::isTls);
        readCertificates();
    }

    /** Empty if there is none. */
    String key() {
        return key;
    }

    /** Null for the JVM's default. */
    SSLContext tls() {
        return tls;
    }

    /** Whether {@code TENURE_CERT} is in use. */
    boolean hasCertificate() {
        return files.chain() != null;
    }

    synchronized void reloadKey() {
        try {
            String read = settings.apiKey();
            if (!read.isEmpty()) {
                key = read;
            }
        } catch (IllegalArgumentException ignored) {
            // The file is being replaced.
        }
    }

    void reloadCertificates() {
        try {
            readCertificates();
        } catch (IllegalArgumentException ignored) {
            // The files are being replaced.
        }
    }

    private synchronized void readCertificates() {
        Tls.PemFiles read = readsCertificates ? Tls.PemFiles.read(settings) : files;
        if (!read.equals(files)) {
            tls = Tls.context(read);
            files = read;
        }
    }
}
