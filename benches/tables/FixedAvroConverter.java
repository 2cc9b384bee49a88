import io.apicurio.registry.utils.converter.avro.AvroData;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.Map;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.io.BinaryDecoder;
import org.apache.avro.io.DecoderFactory;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.storage.Converter;

/** Reads Avro records of one schema, which is in its settings. Confluent's converter is not in Maven Central. */
public class FixedAvroConverter implements Converter {
    private static final int PREFIX_BYTES = 5;
    private final AvroData data = new AvroData(100);
    private org.apache.avro.Schema schema;
    private GenericDatumReader<Object> reader;
    private BinaryDecoder decoder;

    public void configure(Map<String, ?> settings, boolean isKey) {
        schema = new org.apache.avro.Schema.Parser().parse((String) settings.get("schema"));
        reader = new GenericDatumReader<>(schema);
    }

    public SchemaAndValue toConnectData(String topic, byte[] value) {
        decoder = DecoderFactory.get().binaryDecoder(value, PREFIX_BYTES, value.length - PREFIX_BYTES, decoder);
        try {
            return data.toConnectData(schema, reader.read(null, decoder));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    public byte[] fromConnectData(String topic, Schema schema, Object value) {
        throw new UnsupportedOperationException();
    }
}
