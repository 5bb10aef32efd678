package check;

import java.io.BufferedReader;
import java.io.FileInputStream;
import java.io.InputStreamReader;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.Phaser;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.data.annotation.Id;
import org.springframework.data.annotation.Version;
import org.springframework.data.domain.Page;
import org.springframework.data.domain.PageRequest;
import org.springframework.data.domain.Pageable;
import org.springframework.data.domain.Sort;
import org.springframework.data.geo.Distance;
import org.springframework.data.geo.Point;
import org.springframework.data.mongodb.MongoDatabaseFactory;
import org.springframework.data.mongodb.MongoTransactionManager;
import org.springframework.data.mongodb.core.MongoTemplate;
import org.springframework.data.mongodb.core.index.GeoSpatialIndexed;
import org.springframework.data.mongodb.core.index.IndexField;
import org.springframework.data.mongodb.core.index.Indexed;
import org.springframework.data.mongodb.core.index.TextIndexed;
import org.springframework.data.mongodb.core.mapping.Document;
import org.springframework.data.mongodb.core.query.TextCriteria;
import org.springframework.data.mongodb.repository.MongoRepository;
import org.springframework.data.mongodb.repository.config.EnableMongoRepositories;
import org.springframework.transaction.support.TransactionTemplate;

/** Spring Data MongoDB: repositories, optimistic locking, transactions and indexes. */
@SpringBootApplication
@EnableMongoRepositories(considerNestedRepositories = true)
public class Check {
  @Document
  static class Account {
    @Id String id;
    @Version Long version;

    @Indexed(unique = true)
    String name;

    @TextIndexed String about = "likes coffee";
    @GeoSpatialIndexed double[] at = {1, 2};
    int balance = 100;

    Account(String name) {
      this.name = name;
    }
  }

  @Document(collation = "en")
  record Word(@Id String id, String text) {}

  interface Accounts extends MongoRepository<Account, String> {
    Account findByName(String name);

    Page<Account> findByNameStartingWithIgnoreCase(String start, Pageable page);

    List<Account> findAllBy(TextCriteria text);

    List<Account> findByAtNear(Point point, Distance distance);
  }

  interface Work {
    void run() throws Exception;
  }

  static boolean failed;

  @Bean
  MongoTransactionManager transactions(MongoDatabaseFactory factory) {
    return new MongoTransactionManager(factory);
  }

  static void step(String name, Work work) {
    try {
      work.run();
      System.out.println("ok   " + name);
    } catch (Exception | AssertionError e) {
      failed = true;
      System.out.println("FAIL " + name + ": " + e);
    }
  }

  static void same(Object got, Object want) {
    if (!want.equals(got)) {
      throw new AssertionError("got " + got + ", want " + want);
    }
  }

  static void raises(Class<?> kind, Work work) throws Exception {
    try {
      work.run();
    } catch (Exception e) {
      if (kind.isInstance(e)) {
        return;
      }
      throw e;
    }
    throw new AssertionError("no " + kind);
  }

  /** Trusts the CA in the connection string, because the Java driver ignores tlsCAFile. */
  static void trust(String uri) throws Exception {
    var escaped = uri.replaceFirst(".*tlsCAFile=([^&]+).*", "$1");
    var store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null);
    try (var file = new FileInputStream(URLDecoder.decode(escaped, StandardCharsets.UTF_8))) {
      var certificate = CertificateFactory.getInstance("X.509").generateCertificate(file);
      store.setCertificateEntry("ca", certificate);
    }
    var managers = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    managers.init(store);
    var context = SSLContext.getInstance("TLS");
    context.init(null, managers.getTrustManagers(), null);
    SSLContext.setDefault(context);
  }

  /** Runs the check against the database that URI names. */
  public static void main(String[] args) throws Exception {
    var uri = System.getenv("URI");
    trust(uri);
    var app = SpringApplication.run(Check.class, "--spring.data.mongodb.uri=" + uri,
        "--spring.data.mongodb.auto-index-creation=true", "--logging.level.root=ERROR",
        "--spring.main.banner-mode=off");
    var accounts = app.getBean(Accounts.class);
    final var mongo = app.getBean(MongoTemplate.class);
    // @Transactional uses the same transaction manager.
    final var tx = new TransactionTemplate(app.getBean(MongoTransactionManager.class));

    step("repository, pages, unique index, @Version", () -> {
      for (int i = 0; i < 8; i++) {
        accounts.save(new Account("a" + i));
      }
      var page = PageRequest.of(1, 3, Sort.by("name"));
      same(accounts.findByNameStartingWithIgnoreCase("A", page).getContent().get(0).name, "a3");
      raises(DuplicateKeyException.class, () -> accounts.save(new Account("a0")));
      var stale = accounts.findByName("a0");
      accounts.save(accounts.findByName("a0"));
      raises(OptimisticLockingFailureException.class, () -> accounts.save(stale));
    });
    System.out.println("kill");
    same(new BufferedReader(new InputStreamReader(System.in)).readLine(), "killed");
    step("a taken value in a transaction is a DuplicateKeyException", () -> {
      Work twice = () -> tx.executeWithoutResult(status -> accounts.save(new Account("a0")));
      raises(DuplicateKeyException.class, twice);
    });
    step("4 concurrent transfers between 8 different accounts", () -> {
      var meet = new Phaser(4);
      List<Callable<Object>> transfers = new ArrayList<>();
      for (int i = 0; i < 4; i++) {
        int first = 2 * i;
        transfers.add(() -> tx.execute(status -> {
          try {
            for (int j = 0; j < 2; j++) {
              var account = accounts.findByName("a" + (first + j));
              account.balance += j == 0 ? -10 : 10;
              accounts.save(account);
            }
          } finally {
            meet.arriveAndAwaitAdvance();
          }
          return null;
        }));
      }
      for (var transfer : Executors.newFixedThreadPool(4).invokeAll(transfers)) {
        transfer.get();
      }
      same(accounts.findByName("a7").balance, 110);
    });
    step("a read-only transaction beside an insert", () -> tx.executeWithoutResult(status -> {
      same(accounts.findAll().size(), 8);
      Runnable insert = () -> accounts.save(new Account("new"));
      CompletableFuture.runAsync(insert, task -> new Thread(task).start()).join();
    }));
    step("the text index is listed with its fields", () -> {
      var fields = mongo.indexOps(Account.class).getIndexInfo().stream()
          .flatMap(index -> index.getIndexFields().stream());
      same(fields.filter(IndexField::isText).map(IndexField::getKey).toList(), List.of("about"));
    });
    step("@TextIndexed", () -> {
      same(accounts.findAllBy(TextCriteria.forDefaultLanguage().matching("coffee")).size(), 9);
    });
    step("findByAtNear", () -> {
      same(accounts.findByAtNear(new Point(1, 2), new Distance(1)).size(), 9);
    });
    step("@Document(collation)", () -> {
      var words = mongo.createCollection(Word.class);
      mongo.insertAll(List.of(new Word(null, "Zebra"), new Word(null, "apple")));
      same(words.find().sort(new org.bson.Document("text", 1)).first().get("text"), "apple");
    });
    if (!failed) {
      System.out.println("done");
    }
    System.exit(failed ? 1 : 0);
  }
}
