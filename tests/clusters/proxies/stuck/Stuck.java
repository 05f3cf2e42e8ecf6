import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.ReentrantLock;

/** A program whose two locks are never released. */
public class Stuck {
    static final ReentrantLock lock = new ReentrantLock();

    static synchronized void vote() {}

    static void serve() {
        lock.lock();
    }

    static void apply() throws Exception {
        new CountDownLatch(1).await();
    }

    public static synchronized void main(String[] arguments) throws Exception {
        lock.lock();
        new Thread(Stuck::vote).start();
        for (int i = 0; i < 40; i++) new Thread(Stuck::serve).start();
        System.out.println("ready");
        apply();
    }
}
