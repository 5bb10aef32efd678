package check;

import com.mongodb.MongoWriteException;
import com.mongodb.client.MongoClient;
import com.mongodb.client.MongoClients;
import com.mongodb.client.MongoCollection;
import com.mongodb.client.MongoDatabase;
import com.mongodb.client.gridfs.GridFSBuckets;
import com.mongodb.client.model.Accumulators;
import com.mongodb.client.model.Aggregates;
import com.mongodb.client.model.DeleteOneModel;
import com.mongodb.client.model.Filters;
import com.mongodb.client.model.IndexOptions;
import com.mongodb.client.model.Indexes;
import com.mongodb.client.model.UpdateOneModel;
import com.mongodb.client.model.UpdateOptions;
import com.mongodb.client.model.Updates;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.FileInputStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Scanner;
import java.util.logging.Level;
import java.util.logging.Logger;
import java.util.stream.IntStream;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.bson.Document;

/** Uses the Java driver, in the versions 3 and 4. apps_test.go describes the protocol. */
public class Check {
  static boolean failed;

  static void step(String name, Runnable body) {
    try {
      body.run();
      System.out.println("ok   " + name);
    } catch (RuntimeException | AssertionError e) {
      failed = true;
      System.out.println("FAIL " + name + " " + e);
    }
  }

  static void same(Object got, Object want) {
    if (!Objects.equals(got, want)) {
      throw new AssertionError("got " + got + ", want " + want);
    }
  }

  /** Trusts the CA of a connection string, and returns that without the option. */
  static String trust(String uri) throws Exception {
    var store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null);
    try (var file = new FileInputStream(uri.replaceFirst(".*tlsCAFile=([^&]+).*", "$1"))) {
      var certificate = CertificateFactory.getInstance("X.509").generateCertificate(file);
      store.setCertificateEntry("ca", certificate);
    }
    var managers = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    managers.init(store);
    var context = SSLContext.getInstance("TLS");
    context.init(null, managers.getTrustManagers(), null);
    SSLContext.setDefault(context);
    return uri.replaceFirst("&tlsCAFile=[^&]+", "");
  }

  static void transfer(MongoClient client, MongoCollection<Document> items) {
    try (var session = client.startSession()) {
      session.withTransaction(() -> {
        items.updateOne(session, Filters.eq(1), Updates.inc("n", -1));
        return items.updateOne(session, Filters.eq(2), Updates.inc("n", 1));
      });
    }
  }

  static void documents(MongoDatabase db, MongoCollection<Document> items) {
    items.createIndex(Indexes.ascending("code"), new IndexOptions().unique(true));
    items.insertMany(IntStream.range(0, 300)
        .mapToObj(i -> new Document("_id", i).append("code", i).append("n", 10)).toList());
    same(items.find().batchSize(50).into(new ArrayList<>()).size(), 300);
    var bulk = items.bulkWrite(List.of(new DeleteOneModel<>(Filters.eq(0)),
        new UpdateOneModel<>(Filters.eq(300), Updates.set("n", 10),
            new UpdateOptions().upsert(true))));
    same(bulk.getDeletedCount() + bulk.getUpserts().size(), 2);
    var total = items.aggregate(List.of(Aggregates.group(null, Accumulators.sum("n", "$n"))));
    same(total.first().get("n"), 3000);
    same(items.estimatedDocumentCount(), 300L);
    same(db.listCollectionNames().into(new ArrayList<>()), List.of("items"));
    try {
      items.insertOne(new Document("code", 1));
      throw new AssertionError("a duplicate was inserted");
    } catch (MongoWriteException e) {
      same(e.getCode(), 11000);
    }
  }

  /** Runs the check against the database that URI names. */
  public static void main(String[] args) throws Exception {
    Logger.getLogger("").setLevel(Level.SEVERE);
    var uri = trust(System.getenv("URI"));
    var name = uri.replaceFirst(".*authSource=([^&]+).*", "$1");
    var client = MongoClients.create(uri);
    var db = client.getDatabase(name);
    var items = db.getCollection("items");

    step("documents, cursors, indexes, pipelines", () -> documents(db, items));
    step("SCRAM-SHA-1", () -> {
      try (var old = MongoClients.create(uri + "&authMechanism=SCRAM-SHA-1")) {
        same(old.getDatabase(name).getCollection("items").countDocuments(), 300L);
      }
    });
    step("GridFS", () -> {
      var files = GridFSBuckets.create(db);
      var id = files.uploadFromStream("f", new ByteArrayInputStream(new byte[600_000]));
      var out = new ByteArrayOutputStream();
      files.downloadToStream(id, out);
      same(out.size(), 600_000);
    });
    step("transactions and a change stream across a failover", () -> {
      try (var stream = items.watch().iterator()) {
        transfer(client, items);
        same(stream.next().getDocumentKey().getInt32("_id").getValue(), 1);
        System.out.println("kill");
        same(new Scanner(System.in).nextLine(), "killed");
        transfer(client, items);
        for (int id : new int[] {2, 1, 2}) {
          same(stream.next().getDocumentKey().getInt32("_id").getValue(), id);
        }
      }
      same(items.find(Filters.eq(2)).first().get("n"), 12);
    });
    if (!failed) {
      System.out.println("done");
    }
    System.exit(failed ? 1 : 0);
  }
}
