package tenure.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** A process that can be restarted, and ends with the thread that starts it. Its reports are lines that begin with "> ". */
final class Program implements AutoCloseable {
    /** A background job of a shell ignores SIGINT, and its children would inherit that. */
    private final ProcessBuilder command =
            new ProcessBuilder("setpriv", "--pdeathsig=KILL", "env", "--default-signal=INT");

    private final Path output;
    private Process process;
    private int reportsRead;

    private Program(Map<String, String> variables, List<String> program, String... arguments) throws IOException {
        output = Files.createTempFile("tenure", ".log");
        command.command().addAll(program);
        command.command().addAll(List.of(arguments));
        command.environment().keySet().removeIf(name -> name.startsWith("TENURE_"));
        command.environment().putAll(variables);
        command.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(output.toFile()));
        start();
    }

    static Program startTenure(Map<String, String> variables, String... arguments) throws IOException {
        return new Program(variables, List.of(System.getenv("TENURE_BIN")), arguments);
    }

    /** Without Spring Integration, which is optional. */
    static Program startJava(Map<String, String> variables, Class<?> main, String... arguments) throws IOException {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        String path = Stream.of(System.getProperty("java.class.path").split(File.pathSeparator))
                .filter(entry -> !entry.contains("spring-integration"))
                .collect(Collectors.joining(File.pathSeparator));
        var program = List.of(java, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", path, main.getName());
        return new Program(variables, program, arguments);
    }

    /** Skips the reports of the previous process. */
    void start() throws IOException {
        reportsRead = reports().size();
        process = command.start();
    }

    /** Sends SIGTERM. Unlike {@link Process#destroy}, it leaves the input open. */
    void terminate() {
        process.toHandle().destroy();
    }

    void signal(String name) throws Exception {
        assertEquals(
                0,
                new ProcessBuilder("sh", "-c", "kill -" + name + " " + process.pid())
                        .start()
                        .waitFor());
    }

    int awaitExit() throws Exception {
        assertTrue(process.waitFor(Fixture.LIMIT.toSeconds(), TimeUnit.SECONDS), output());
        return process.exitValue();
    }

    void awaitSuccess() throws Exception {
        assertEquals(0, awaitExit(), output());
    }

    void send(String line) throws IOException {
        process.outputWriter().append(line).append('\n').flush();
    }

    String nextReport() throws Exception {
        Fixture.eventually(() -> !process.isAlive() || reports().size() > reportsRead);
        assertTrue(reports().size() > reportsRead, "the program has exited:\n" + output());
        return reports().get(reportsRead++);
    }

    List<String> reports() throws IOException {
        return output().lines()
                .filter(line -> line.startsWith("> "))
                .map(line -> line.substring(2))
                .toList();
    }

    String output() throws IOException {
        return Files.readString(output);
    }

    @Override
    public void close() throws IOException {
        process.destroyForcibly().onExit().join();
        Files.delete(output);
    }
}
