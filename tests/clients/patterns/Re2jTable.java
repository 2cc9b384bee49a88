import com.google.re2j.Pattern;
import com.google.re2j.PatternSyntaxException;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;

/**
 * Evaluates topic name patterns with RE2/J, the regex engine of Kafka's brokers.
 *
 * `tests/clients/patterns.sh` runs it. Arguments: `-` to read one pattern per line from standard input, or the number of
 * patterns to generate and a seed. Prints the topic names under test, then one line per pattern: the pattern, a tab, and either
 * the matching names or `!` and the reason for rejecting the pattern.
 */
public class Re2jTable {
    static final String NAMES = "a b k s A K S 0 7 _ - ab ba aa aab abab t-1 t.1 t_1 ta tb orders orders.eu orders_us "
        + "ORDERS Logs x1y2 a.b-c_d ... E Q z9 aaaaaaaaaa __consumer_offsets";

    /** Pattern fragments that are concatenated at random, whether or not the result is valid. */
    static final String[] PIECES = (
        "a b t k s K S 0 1 - _ . E Q z x , : ] } & && ~~ -- # "
        + "ab orders [ab] [^a] [a-z] [\\w-.] [--a] [a-] [-a] []a] [^]a] [a&&b] [a-z&&[^b]] [[:alpha:]] [[:^word:]-] [[:punct:]] "
        + "[^ [ [: :] [a- ^ [:digit:] [[:foo:]] [:] [\\d-z] [a-\\d] [\\]] [\\x41-\\x5A] [\\pL_] [\\P{Ll}] [^\\W] [\\Qa\\E] "
        + "\\w \\W \\d \\D \\s \\S \\pL \\PL \\pN \\p{Lu} \\p{Ll} \\P{Lu} \\p{^L} \\P{^Nd} \\p{Greek} \\P{Greek} \\p{Latin} \\p{Common} "
        + "\\p{Any} \\p{} \\p{Foo} \\p \\pX \\pP \\p{Pd} "
        + "( ( (?: ) ) ) | | (?i) (?i) (?i: (?-i) (?-i: (?s) (?m) (?U) (?im-sU: (?i-) (?-) (?) (?P<n> (?<m> (?<n> (?<1> (?<a-b> (?= (?! (?<= (?<! (?> (?# "
        + "* * + + ? ? *? +? ?? *+ {2} {1,2} {0,3} {0} {2,} {,2} {2,1} {1001} {1000} {01} {2}? {2}{2} {0,1}? { {a} {2,x} {123456789} "
        + "^ $ \\A \\z \\Z \\b \\B \\G \\Q \\E \\Qa.b\\E \\Q\\E \\Qt\\E \\C \\- \\. \\_ \\/ \\\\ \\ "
        + "\\x61 \\x{62} \\x{212A} \\x{17f} \\x{} \\x6 \\xg1 \\x{110000} \\x{0000000061} \\101 \\141 \\0 \\07 \\1 \\8 \\n \\t \\a \\v \\e \\h \\u0061 "
        + "\u00e9 \u017f \u212a \ud83d\ude00 \\\u00e9").split(" ");

    /** RE2/J loops forever on some case-insensitive ranges that end outside ASCII. */
    static final java.util.regex.Pattern ENDLESS =
        java.util.regex.Pattern.compile("\\(\\?[a-zA-Z]*i.*-\\\\?(\\P{ASCII}|x\\{)");

    final Random random;

    Re2jTable(long seed) {
        random = new Random(seed);
    }

    /** Generates a pattern of terms, repetitions, branches and groups that is nearly always valid. */
    String regular(int depth) {
        StringBuilder pattern = new StringBuilder();
        for (int terms = 1 + random.nextInt(3); terms > 0; terms--) {
            if (depth > 0 && random.nextInt(3) == 0) {
                pattern.append(List.of("(", "(?:", "(?i:", "(?-i:", "(|").get(random.nextInt(5)));
                pattern.append(regular(depth - 1)).append(')');
            } else {
                pattern.append(PIECES[random.nextInt(PIECES.length)]);
            }
            pattern.append(List.of("", "", "", "", "*", "+", "?", "{2}", "{1,3}", "{0,2}", "+?").get(random.nextInt(11)));
            if (random.nextInt(6) == 0) {
                pattern.append('|');
            }
        }
        return pattern.toString();
    }

    String strung() {
        StringBuilder pattern = new StringBuilder();
        for (int pieces = 1 + random.nextInt(6); pieces > 0; pieces--) {
            pattern.append(PIECES[random.nextInt(PIECES.length)]);
        }
        return pattern.toString();
    }

    static String verdict(String pattern) {
        Pattern compiled;
        try {
            compiled = Pattern.compile(pattern);
        } catch (PatternSyntaxException error) {
            return "! " + error.getDescription();
        } catch (RuntimeException error) {
            return "! " + error;
        }
        List<String> matched = new ArrayList<>();
        for (String name : NAMES.split(" ")) {
            if (compiled.matcher(name).matches()) {
                matched.add(name);
            }
        }
        return String.join(" ", matched);
    }

    public static void main(String[] arguments) throws Exception {
        PrintStream out = new PrintStream(System.out, false, StandardCharsets.UTF_8);
        out.println("names\t" + NAMES);
        if (arguments[0].equals("-")) {
            BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
            for (String pattern = lines.readLine(); pattern != null; pattern = lines.readLine()) {
                out.println(pattern + "\t" + verdict(pattern));
            }
        } else {
            Re2jTable table = new Re2jTable(Long.parseLong(arguments[1]));
            for (int left = Integer.parseInt(arguments[0]); left > 0; left--) {
                String pattern = table.random.nextBoolean() ? table.regular(2) : table.strung();
                if (!ENDLESS.matcher(pattern).find()) {
                    out.println(pattern + "\t" + verdict(pattern));
                }
            }
        }
        out.flush();
    }
}
