package tenure;

import java.util.HashMap;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Gives JSON the form of Tenure's lines, in which a nested value has a name such as {@code lost.0}. Strings keep their
 * escapes. An outermost member that is a list or an object also has its JSON as a value.
 */
final class JsonReader {
    private static final int DEPTH_MAX = 16;
    private static final Pattern TOKEN =
            Pattern.compile("\\G\\s*+([{}\\[\\]:,]|\"(?:[^\"\\\\]++|\\\\.)*+\"|[\\w.+-]++)");

    private final String json;
    private final Matcher tokens;
    private final Map<String, String> fields = new HashMap<>();
    /** Empty if no further one follows. */
    private String token = "";

    private JsonReader(String json) {
        this.json = json;
        tokens = TOKEN.matcher(json);
    }

    /** Returns no fields if the text is cut or malformed. */
    static Map<String, String> read(String json) {
        var reader = new JsonReader(json);
        reader.advance();
        return reader.readValue("", 0) && reader.token.isEmpty() ? reader.fields : Map.of();
    }

    private boolean readValue(String name, int depth) {
        String first = token;
        if (first.isEmpty() || "}]:,".contains(first) || depth > DEPTH_MAX) {
            return false;
        }
        if (first.equals("{") || first.equals("[")) {
            int start = tokens.start(1);
            if (!readItems(depth == 0 ? "" : name + ".", depth + 1)) {
                return false;
            }
            if (depth == 1) {
                fields.put(name, json.substring(start, tokens.end()));
            }
        } else {
            fields.put(name, unquote(first));
        }
        advance();
        return true;
    }

    /** Reads up to the closing bracket. */
    private boolean readItems(String path, int depth) {
        boolean isObject = token.equals("{");
        advance();
        for (int index = 0; !token.equals(isObject ? "}" : "]"); index++) {
            if (index > 0 && !skip(",")) {
                return false;
            }
            String name = isObject ? token : String.valueOf(index);
            if (isObject && !(name.startsWith("\"") && skip(name) && skip(":"))) {
                return false;
            }
            if (!readValue(path + unquote(name), depth)) {
                return false;
            }
        }
        return true;
    }

    private boolean skip(String expected) {
        boolean isThere = token.equals(expected);
        advance();
        return isThere;
    }

    private void advance() {
        token = tokens.find() ? tokens.group(1) : "";
    }

    private static String unquote(String value) {
        return value.startsWith("\"") ? value.substring(1, value.length() - 1) : value;
    }
}
