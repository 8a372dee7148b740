/** The client of Tenure, a distributed lock service. Begin at {@link tenure.Tenure}. */
module tenure {
    requires transitive java.net.http;

    exports tenure;
}
