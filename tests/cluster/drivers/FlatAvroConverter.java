import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.net.URI;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.Map;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DecoderFactory;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.storage.Converter;

/** Decodes Avro records of longs and strings with the registry's schemas. Confluent's converter is not on Maven Central. */
public class FlatAvroConverter implements Converter {
    private final Map<Integer, org.apache.avro.Schema> schemas = new HashMap<>();
    private String registry;

    @Override
    public void configure(Map<String, ?> config, boolean isKey) {
        registry = (String) config.get("schema.registry.url");
    }

    @Override
    public byte[] fromConnectData(String topic, Schema schema, Object value) {
        throw new UnsupportedOperationException("this converter is only for sinks");
    }

    @Override
    public SchemaAndValue toConnectData(String topic, byte[] bytes) {
        GenericRecord record = decode(bytes);
        var builder = SchemaBuilder.struct();
        for (var field : record.getSchema().getFields()) {
            builder.field(field.name(), record.get(field.pos()) instanceof Long ? Schema.INT64_SCHEMA : Schema.STRING_SCHEMA);
        }
        var struct = new Struct(builder.build());
        for (var field : builder.fields()) {
            Object value = record.get(field.name());
            struct.put(field.name(), value instanceof Long ? value : value.toString());
        }
        return new SchemaAndValue(struct.schema(), struct);
    }

    private GenericRecord decode(byte[] bytes) {
        int id = ByteBuffer.wrap(bytes).getInt(1);
        try {
            if (!schemas.containsKey(id)) {
                var response = new ObjectMapper().readTree(URI.create(registry + "/schemas/ids/" + id).toURL());
                schemas.put(id, new org.apache.avro.Schema.Parser().parse(response.get("schema").asText()));
            }
            var decoder = DecoderFactory.get().binaryDecoder(bytes, 5, bytes.length - 5, null);
            return new GenericDatumReader<GenericRecord>(schemas.get(id)).read(null, decoder);
        } catch (IOException error) {
            throw new DataException("cannot decode a record with schema " + id, error);
        }
    }
}
