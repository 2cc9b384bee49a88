// Compares a registry's Avro texts and verdicts with those of Confluent's AvroSchema on seeded
// schemas, and tests the registry with Confluent's client. Exits with status 1 if they differ.
//
// Usage: java -cp JARS AvroComparison.java REGISTRY_URL
// JARS are org.apache.flink:flink-sql-avro-confluent-registry:2.1.0 and org.slf4j:slf4j-api:1.7.36.
// The registry must have its default settings, and no subject that starts with "java-avro-".

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.Callable;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.RestService;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;

public class AvroComparison {
    static final int PAIRS = 300;
    static final int DIFFERENCES_MAX = 5;
    static final String PREFIX = "java-avro-";
    static final String MONEY = json("{'type':'record','name':'Money','namespace':'shop',"
            + "'fields':[{'name':'cents','type':'long'}]}");
    static final List<SchemaReference> REFERENCES =
            List.of(new SchemaReference("shop.Money", PREFIX + "money", 1));

    static String url;
    static int differences;

    public static void main(String[] arguments) throws Exception {
        if (arguments.length != 1) {
            System.err.println("usage: java -cp JARS AvroComparison.java REGISTRY_URL");
            System.exit(2);
        }
        url = arguments[0];
        client().register(PREFIX + "money", new AvroSchema(MONEY));
        testRegistration();
        testReferences();
        testSettings();
        testDeletion();
        RestService rest = new RestService(url);
        int compared = 0;
        for (int seed = 0; compared < PAIRS; seed++) {
            compared += compare(rest, seed) ? 1 : 0;
        }
        System.out.println(compared + " pairs compared, " + differences + " differences");
        System.exit(differences == 0 ? 0 : 1);
    }

    /** Compares the pair of one seed, and returns whether both of its schemas are valid. */
    static boolean compare(RestService rest, int seed) throws Exception {
        String subject = PREFIX + seed;
        Pair pair = Pair.generate(seed);
        for (String text : List.of(pair.older(), pair.newer())) {
            if (parse(text) == null) {
                expectError("invalid schema " + text, 42201, () -> store(rest, subject, text, false));
                return false;
            }
        }
        AvroSchema older = parse(pair.older());
        AvroSchema newer = parse(pair.newer());
        expect("canonical text of " + pair.older(), older.canonicalString(),
                store(rest, subject, pair.older(), false));
        // Confluent's normalization moves a type from the null namespace to the enclosing one.
        if (!newer.canonicalString().contains(json("'namespace':''"))) {
            expect("normalized text of " + pair.newer(), newer.normalize().canonicalString(),
                    store(rest, subject + "-normalized", pair.newer(), true));
        }
        for (String level : List.of("BACKWARD", "FORWARD")) {
            List<String> expected = level.equals("BACKWARD")
                    ? newer.isBackwardCompatible(older)
                    : older.isBackwardCompatible(newer);
            rest.updateCompatibility(level, subject);
            List<String> actual = rest.testCompatibility(
                    pair.newer(), "AVRO", newer.references(), subject, "latest", true);
            expect(level + " verdict on " + pair + expected + actual, expected.isEmpty(), actual.isEmpty());
        }
        return true;
    }

    /** Registers text without the client's canonicalization, and returns the stored text. */
    static String store(RestService rest, String subject, String text, boolean normalize) throws Exception {
        int id = rest.registerSchema(text, "AVRO", references(text), subject, normalize).getId();
        return rest.getId(id).getSchemaString();
    }

    static void testRegistration() throws Exception {
        String subject = PREFIX + "orders/eu";
        AvroSchema first = order("");
        AvroSchema second = order("{'name':'note','type':['null','string'],'default':null}");
        AvroSchema incompatible = order("{'name':'note','type':'int'}");
        int id = client().register(subject, first);
        expect("repeated registration", id, client().register(subject, first));
        expect("id in another subject", id, client().register(PREFIX + "copy", first));
        expect("id by schema", id, client().getId(subject, first));
        expect("schema by id", first.canonicalString(), client().getSchemaById(id).canonicalString());
        expect("subjects by id", true, client().getAllSubjectsById(id).contains(subject));
        expectError("unknown schema", 40403, () -> client().getId(subject, second));
        expect("compatible schema", true, client().testCompatibility(subject, second));
        int secondId = client().register(subject, second);
        expect("latest id", secondId, client().getLatestSchemaMetadata(subject).getId());
        expect("version by schema", 2, client().getVersion(subject, second));
        expect("incompatible schema", false, client().testCompatibility(subject, incompatible));
        expectError("incompatible registration", 409, () -> client().register(subject, incompatible));
        expect("versions", List.of(1, 2), client().getAllVersions(subject));
        expectError("unknown version", 40402, () -> client().getSchemaMetadata(subject, 3));
    }

    static void testReferences() throws Exception {
        String subject = PREFIX + "references";
        AvroSchema schema = order("{'name':'total','type':'shop.Money'}");
        int id = client().register(subject, schema);
        expect("references", REFERENCES, client().getSchemaById(id).references());
        expect("resolved schema", schema.rawSchema(), client().getSchemaById(id).rawSchema());
        expect("id by inlined schema", id, client().getId(subject, new AvroSchema(schema.rawSchema())));
        expectError("referenced version", 42206, () -> client().deleteSchemaVersion(PREFIX + "money", "1"));
    }

    static void testSettings() throws Exception {
        String subject = PREFIX + "settings";
        client().register(subject, new AvroSchema(json("'int'")));
        expect("global level", "BACKWARD", client().getCompatibility(null));
        expect("updated level", "NONE", client().updateCompatibility(subject, "NONE"));
        expect("level", "NONE", client().getCompatibility(subject));
        expectError("invalid level", 42203, () -> client().updateCompatibility(subject, "SIDEWAYS"));
        expect("global mode", "READWRITE", client().getMode());
        expect("updated mode", "READONLY", client().setMode("READONLY", subject));
        expect("mode", "READONLY", client().getMode(subject));
        expectError("read-only subject", 42205, () -> client().register(subject, order("")));
        client().deleteMode(subject);
        client().register(subject, order(""));
        client().deleteCompatibility(subject);
        expectError("deleted level", 40408, () -> client().getCompatibility(subject));
    }

    static void testDeletion() throws Exception {
        String subject = PREFIX + "deletion";
        AvroSchema schema = order("{'name':'obsolete','type':'boolean'}");
        int id = client().register(subject, schema);
        expectError("hard deletion first", 40405, () -> client().deleteSubject(subject, true));
        expect("deleted version", 1, client().deleteSchemaVersion(subject, "1"));
        expect("soft-deleted id", schema.rawSchema(), client().getSchemaById(id).rawSchema());
        expect("id after soft deletion", id, client().register(subject, schema));
        expect("deleted versions", List.of(2), client().deleteSubject(subject));
        expect("live subjects", false, client().getAllSubjects().contains(subject));
        expect("all subjects", true, client().getAllSubjects(true).contains(subject));
        client().deleteSubject(subject, true);
        expectError("hard-deleted subject", 40401, () -> client().getAllVersions(subject));
        expectError("hard-deleted id", 40403, () -> client().getSchemaById(id));
    }

    /** Returns a client with an empty cache, so that each call reaches the registry. */
    static CachedSchemaRegistryClient client() {
        return new CachedSchemaRegistryClient(url, 10);
    }

    static AvroSchema order(String fields) {
        return parse(json("{'type':'record','name':'JavaOrder','fields':[" + fields + "]}"));
    }

    /** Parses a new schema, or returns null if it is invalid. */
    static AvroSchema parse(String text) {
        List<SchemaReference> references = references(text);
        Map<String, String> texts = references.isEmpty() ? Map.of() : Map.of("shop.Money", MONEY);
        try {
            return new AvroSchema(text, references, texts, null, true);
        } catch (RuntimeException invalid) {
            return null;
        }
    }

    static List<SchemaReference> references(String text) {
        return text.contains("Money") ? REFERENCES : List.of();
    }

    static String json(String text) {
        return text.replace('\'', '"');
    }

    static void expectError(String description, int code, Callable<?> request) throws Exception {
        try {
            expect(description, code, "success: " + request.call());
        } catch (RestClientException error) {
            expect(description + " (" + error.getMessage() + ")", code, error.getErrorCode());
        }
    }

    static void expect(String description, Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            System.err.printf("%s%n  expected: %s%n  actual:   %s%n", description, expected, actual);
            if (++differences == DIFFERENCES_MAX) {
                System.exit(1);
            }
        }
    }

    /** Two schemas that differ in a few of the generator's choices. */
    record Pair(String older, String newer) {
        static Pair generate(int seed) {
            Random mutations = new Random(seed);
            long root = mutations.nextLong();
            String older = new Generator(root, mutations, new ArrayList<>()).schema();
            String newer = older;
            while (newer.equals(older)) {
                newer = new Generator(root, mutations, new ArrayList<>()).schema();
            }
            return new Pair(older, newer);
        }
    }

    /** A type, its name within a union, and a valid default or null. */
    record Type(String text, String name, String value) {}

    /** Generates one node of a schema. Each node has its own seed, so a mutation stays local. */
    static class Generator {
        final long seed;
        final Random choices;
        final Random mutations;
        final List<String> defined;

        Generator(long seed, Random mutations, List<String> defined) {
            this.seed = seed;
            this.choices = new Random(seed);
            this.mutations = mutations;
            this.defined = defined;
        }

        Generator child(int index) {
            return new Generator(new Random(seed + 1_000_003L * (index + 1)).nextLong(), mutations, defined);
        }

        int below(int bound) {
            int choice = choices.nextInt(bound);
            return mutations.nextInt(25) == 0 ? mutations.nextInt(bound) : choice;
        }

        String pick(String... options) {
            return options[below(options.length)];
        }

        /** Returns a member of an object in one of `odds` cases, and otherwise null. */
        String sometimes(int odds, String key, String... values) {
            String value = pick(values);
            return below(odds) == 0 && value != null ? "'" + key + "':" + value : null;
        }

        String schema() {
            return json((below(4) == 0 ? type(3, "") : named("record", 3, "")).text());
        }

        Type type(int depth, String namespace) {
            if (below(4) != 0) {
                return child(0).branch(depth, namespace);
            }
            List<Type> branches = new ArrayList<>();
            Set<String> names = new HashSet<>();
            int count = 1 + below(4);
            for (int index = 0; index < count; index++) {
                Type branch = child(index).branch(depth, namespace);
                if (names.add(branch.name())) {
                    branches.add(branch);
                }
            }
            return new Type(branches.stream().map(Type::text).toList().toString(), "", branches.get(0).value());
        }

        Type branch(int depth, String namespace) {
            return switch (below(depth == 0 ? 8 : 13)) {
                case 0, 1, 2, 3 -> primitive();
                case 4, 5 -> named("enum", depth, namespace);
                case 6 -> named("fixed", depth, namespace);
                case 7 -> reference();
                case 8 -> container("array", "items", "[%s]", child(0).type(depth - 1, namespace));
                case 9 -> container("map", "values", "{'z':%s,'k':%<s}", child(0).type(depth - 1, namespace));
                default -> named("record", depth, namespace);
            };
        }

        Type reference() {
            int index = below(3);
            String name = index < defined.size() ? defined.get(index) : "shop.Money";
            return new Type(pick("'%s'", "{'type':'%s','unused':1}").formatted(name), name, null);
        }

        Type primitive() {
            String name = pick("null", "boolean", "int", "long", "float", "double", "bytes", "string");
            String value = switch (name) {
                case "null" -> pick("null");
                case "boolean" -> pick("true", "false");
                case "int" -> pick("-0", "7", "-2147483648");
                case "long" -> pick("1", "9007199254740993");
                case "float", "double" -> pick("0", "100", "1.50", "0.1", "1e7", "-25e-5", "3.14159265358979");
                default -> pick("''", "'a/b'", "'\\u00ff\\u0001'");
            };
            String logicalType = sometimes(4, "logicalType", "'date'", "'timestamp-millis'", "'decimal'");
            return new Type(pick("'" + name + "'", object("'type':'" + name + "'", logicalType)), name, value);
        }

        Type container(String kind, String key, String template, Type element) {
            String value = element.value() == null ? null : template.formatted(element.value());
            return new Type(object("'type':'" + kind + "'", "'" + key + "':" + element.text()), kind, value);
        }

        Type named(String kind, int depth, String enclosing) {
            String namespace = pick(enclosing, enclosing, "shop", "shop.eu", "");
            String prefix = namespace.isEmpty() ? "" : namespace + ".";
            String name = pick("Item", "Part", "Unit");
            while (defined.contains(prefix + name)) {
                name += "_";
            }
            defined.add(prefix + name);
            String explicit = "'namespace':'" + namespace + "','name':'" + name + "'";
            String naming = pick(explicit, "'name':'" + namespace + "." + name + "'",
                    namespace.equals(enclosing) ? "'name':'" + name + "'" : explicit);
            String aliases = sometimes(2, "aliases", "[]", "['Unit','Part','Item']", "['shop.eu.Part','Item','shop.Item']");
            Type body = switch (kind) {
                case "fixed" -> new Type("'size':" + pick("2", "16"), kind, "'ab'");
                case "enum" -> new Type("'symbols':" + pick("['A']", "['B','A']", "['A','B','C']")
                        + pick("", "", ",'default':'A'"), kind, "'A'");
                default -> fields(depth - 1, namespace);
            };
            return new Type(object("'type':'" + kind + "'", naming, aliases, body.text()), prefix + name, body.value());
        }

        Type fields(int depth, String namespace) {
            List<String> fields = new ArrayList<>();
            List<String> values = new ArrayList<>();
            int count = below(5);
            for (int index = 0; index < count; index++) {
                String name = "'" + pick("f", "g") + index + "'";
                Type type = child(index).type(depth, namespace);
                String formerName = (name.contains("f") ? "g" : "f") + index;
                fields.add(object("'name':" + name, "'type':" + type.text(),
                        sometimes(2, "default", type.value()),
                        sometimes(4, "aliases", "['z','" + formerName + "','z']"),
                        sometimes(6, "order", "'ascending'", "'DESCENDING'", "'ignore'")));
                values.add(type.value() == null ? null : name + ":" + type.value());
            }
            String value = values.contains(null) ? null : "{" + String.join(",", values) + "}";
            return new Type("'fields':" + fields, "record", value);
        }

        /** Returns an object with the non-null members and some others, in a random order. */
        String object(String... given) {
            List<String> members = new ArrayList<>();
            Collections.addAll(members, given);
            members.add(sometimes(5, "doc", "''", "'a \\'b\\' // c\\n'", "'\\u20ac \\ud83d\\ude00'", "null"));
            members.add(sometimes(6, "tags", "['y','x']", "{'b':1.0,'a':[{'d':null,'c':2}]}", "null"));
            members.add(sometimes(6, "scale", "2", "0.250", "12e9", "4294967296", "true"));
            Collections.shuffle(members, choices);
            members.removeIf(Objects::isNull);
            return "{" + String.join(pick(",", ", ", ", /* note */ ", ", // note\n"), members) + "}";
        }
    }
}
