package tenure;

/**
 * The leader of an election.
 *
 * @param value what it has given to {@link Tenure#lead}, such as its address
 * @param token the fencing token of its term
 */
public record Leader(String value, long token) {}
