import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;

/** In-memory brokers in a child process. MILENA_BIN names the binary, if it is not on PATH. */
final class Milena implements AutoCloseable {
    private final Process process;
    private final JsonObject ready;

    Milena(int nodes) throws IOException {
        String binary = System.getenv().getOrDefault("MILENA_BIN", "milena");
        process = new ProcessBuilder(binary, "--ephemeral", "--nodes=" + nodes)
                .redirectError(ProcessBuilder.Redirect.INHERIT).start();
        String line = process.inputReader().readLine();
        if (line == null) throw new IOException("milena did not start");
        ready = JsonParser.parseString(line).getAsJsonObject();
    }

    String bootstrapServers() {
        return ready.get("bootstrap_servers").getAsString();
    }

    /** Calls a control route, such as {@code call("POST", "/nodes/1/kill")}. */
    JsonObject call(String method, String route) throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URI.create(ready.get("control_url").getAsString() + route))
                .method(method, HttpRequest.BodyPublishers.noBody()).build();
        var response = HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() != 200) throw new IOException(response.body());
        return JsonParser.parseString(response.body()).getAsJsonObject();
    }

    @Override
    public void close() {
        process.destroy();
    }
}
